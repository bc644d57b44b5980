//! Compiles C programs against the library that cargo has just built, and runs them.

#![allow(dead_code, reason = "each of the tests uses another part of it")]

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};
use std::{env, fs, io};

/// A program that has not answered within this time has failed, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The directory for compiled programs. Stages that run at the same time each have their own.
pub fn out() -> &'static Path {
    static OUT: OnceLock<PathBuf> = OnceLock::new();
    OUT.get_or_init(|| {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(env::var("BRUIT_STAGE").unwrap_or("c".into()));
        fs::create_dir_all(&path).expect("cargo's folder for tests can be written");
        path
    })
}

pub fn include() -> String {
    format!("-I{}", root().join("include").display())
}

/// The header and the programs of an earlier version, unchanged.
pub fn of_version(version: &str) -> PathBuf {
    root().join("tests/compat").join(version)
}

/// The header of a source tree, without its comments and without the lines that only C++ uses.
pub fn header(tree: &Path) -> String {
    let text = fs::read_to_string(tree.join("include/bruit.h")).unwrap();
    let mut bare = String::new();
    let mut rest = &*text;
    while let Some((before, after)) = rest.split_once("/*") {
        bare += before;
        rest = after.split_once("*/").expect("comments end").1;
    }
    bare += rest;
    let (mut kept, mut cxx) = (String::new(), false);
    for line in bare.lines() {
        cxx |= line.starts_with("#ifdef __cplusplus");
        if !cxx {
            kept += &format!("{line}\n");
        }
        cxx &= !line.starts_with("#endif");
    }
    kept
}

/// A library of this build. `cargo test` leaves it only in `build/bruit-c/HASH/out`, and does not tell the hash.
/// `make test` does, with `BRUIT_LIB_DIR`. Otherwise the newest one is used.
pub fn library(name: &str) -> PathBuf {
    let dir = env::var_os("BRUIT_LIB_DIR").map(PathBuf::from).unwrap_or_else(|| {
        let this = env::current_exe().expect("a running program has a path");
        let units = fs::read_dir(this.ancestors().nth(3).expect("it is in a build directory")).unwrap();
        let built_at = |dir: &PathBuf| dir.join(name).metadata().and_then(|file| file.modified()).ok();
        units.map(|unit| unit.unwrap().path().join("out")).max_by_key(built_at).expect("it has this test")
    });
    let path = dir.join(name);
    assert!(path.exists(), "{} is missing: cargo builds it, or set BRUIT_LIB_DIR", path.display());
    path
}

/// A folder that has the library under the names that programs look for.
pub fn linked() -> &'static Path {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    DIR.get_or_init(|| {
        let dir = out().join("lib");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        for name in ["libbruit.so", "libbruit.so.0"] {
            symlink(library("libbruit.so"), dir.join(name)).unwrap();
        }
        dir
    })
}

/// $CC or $CXX, or the first of `names` that is installed.
pub fn compiler(variable: &str, names: &[&str]) -> Option<String> {
    let found = compilers(variable, names).into_iter().next();
    if found.is_none() {
        say(&format!("no compiler ({variable}, {}): what needs it is not tested", names.join(", ")));
    }
    found
}

/// All of `names` that are installed. Different names of one compiler count once.
pub fn compilers(variable: &str, names: &[&str]) -> Vec<String> {
    let mut found: Vec<(PathBuf, String)> = Vec::new();
    for name in env::var(variable).iter().map(String::as_str).chain(names.iter().copied()) {
        let Some(path) = which(name) else {
            if name.starts_with("clang") {
                say(&format!("{name} is not here: the headers are not compiled with it"));
            }
            continue;
        };
        let path = path.canonicalize().unwrap_or(path);
        if !found.iter().any(|(other, _)| *other == path) {
            found.push((path, name.to_owned()));
        }
    }
    found.into_iter().map(|(_, name)| name).collect()
}

pub fn has(program: &str) -> bool {
    which(program).is_some()
}

fn which(program: &str) -> Option<PathBuf> {
    let dirs = env::var_os("PATH")?;
    env::split_paths(&dirs).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Reports that a test skips something. It bypasses the harness, which hides the output of a passing test.
pub fn say(why: &str) {
    let _ = io::stderr()
        .write_all(format!("\nskipped: {}: {why}\n", thread::current().name().unwrap_or("a test")).as_bytes());
}

#[derive(Clone, Copy, PartialEq)]
pub enum Link {
    Shared,
    Static,
    Not,
}

/// The libraries that `rustc --print native-static-libs` names for Linux.
const NATIVE: &[&str] = &["-lgcc_s", "-lutil", "-lrt", "-lpthread", "-lm", "-ldl", "-lc"];

pub fn compile(name: &str, sources: &[&str], link: Link, flags: &[&str]) -> PathBuf {
    let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
    compile_with(&cc, name, sources, link, flags)
}

pub fn compile_with(compiler: &str, name: &str, sources: &[&str], link: Link, flags: &[&str]) -> PathBuf {
    compile_in(root(), compiler, name, sources, link, flags)
}

/// Compiles programs of a source tree with the header in its `include`, and links them with a library.
pub fn compile_in(tree: &Path, compiler: &str, name: &str, sources: &[&str], link: Link, flags: &[&str]) -> PathBuf {
    let stem = Path::new(sources[0]).file_stem().unwrap().to_str().unwrap();
    let program = out().join(format!("{stem}-{name}"));
    let mut command = Command::new(compiler);
    command.current_dir(tree).args(["-g", "-Wall", "-Wextra", "-Wpedantic", "-Werror"]);
    command.args(sources).arg("-Iinclude").arg("-o").arg(&program);
    match link {
        Link::Shared => {
            let dir = linked().display().to_string();
            command.args([format!("-L{dir}"), format!("-Wl,-rpath,{dir}"), "-lbruit".into(), "-pthread".into()]);
        }
        Link::Static => {
            command.arg(library("libbruit.a")).args(NATIVE);
        }
        Link::Not => {}
    }
    finish(command.args(flags)).passed();
    program
}

pub fn compile_suite(name: &str, link: Link, flags: &[&str]) -> PathBuf {
    compile_suite_in(root(), name, link, flags)
}

/// Compiles all tests in `tests/c` of a source tree into one program.
pub fn compile_suite_in(tree: &Path, name: &str, link: Link, flags: &[&str]) -> PathBuf {
    let mut sources: Vec<String> = fs::read_dir(tree.join("tests/c"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        // These files are programs of their own.
        .filter(|name| name.ends_with(".c") && !["abi_layout.c", "unload.c"].contains(&&**name))
        .map(|name| format!("tests/c/{name}"))
        .collect();
    // The program is named after its first file.
    sources.sort_by_key(|name| (name != "tests/c/main.c", name.clone()));
    let sources: Vec<&str> = sources.iter().map(String::as_str).collect();
    let flags = [&["-std=c11", "-D_GNU_SOURCE"], flags].concat();
    let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
    compile_in(tree, &cc, name, &sources, link, &flags)
}

/// All tests of `tests/c` in one program, which is compiled once.
pub fn suite() -> &'static Path {
    static SUITE: OnceLock<PathBuf> = OnceLock::new();
    SUITE.get_or_init(|| compile_suite("suite", Link::Shared, &[]))
}

pub const SANITIZERS: &[&str] =
    &["-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-fno-omit-frame-pointer"];

/// Whether the compiler can make a program with sanitizers, and whether the program runs.
pub fn has_sanitizers() -> bool {
    static HAS: OnceLock<bool> = OnceLock::new();
    *HAS.get_or_init(|| {
        let source = out().join("empty.c");
        fs::write(&source, "int main(void) { return 0; }\n").unwrap();
        let program = out().join("empty");
        let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
        let made = finish(Command::new(cc).arg(&source).arg("-o").arg(&program).args(SANITIZERS));
        made.ok && run(&program, &[]).ok
    })
}

/// Compiles a program of `examples/c` like its Makefile, but with warnings as errors.
pub fn example(file: &str) -> PathBuf {
    example_in(root(), file)
}

pub fn example_in(tree: &Path, file: &str) -> PathBuf {
    let (source, name) = (format!("examples/c/{file}"), format!("for-{}", thread_name()));
    let (compiler, standard) = if file.ends_with(".cpp") {
        (compiler("CXX", &["c++", "g++"]).expect("the caller has looked"), "-std=c++17")
    } else {
        (compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed"), "-std=c11")
    };
    let libraries: &[&str] = if file.starts_with("sqlite") { &["-lsqlite3"] } else { &[] };
    compile_in(tree, &compiler, &name, &[&source], Link::Shared, &[&[standard], libraries].concat())
}

/// Tests run at the same time, so each compiles its own program.
fn thread_name() -> String {
    thread::current().name().unwrap_or("main").replace("::", "-")
}

/// The result of a program.
#[derive(Debug)]
pub struct Done {
    pub ok: bool,
    pub stdout: String,
    pub stderr: String,
    // The command. It is only used by Debug, when a test fails.
    what: String,
}

impl Done {
    /// Returns its output. The program must have succeeded.
    #[track_caller]
    pub fn passed(self) -> String {
        assert!(self.ok, "{self:#?}");
        self.stdout
    }
}

pub fn run(program: impl AsRef<OsStr>, args: &[&str]) -> Done {
    finish(Command::new(program).args(args).stdin(Stdio::null()))
}

/// How long a program may run. Under valgrind a C test may take some minutes.
const LONGEST: Duration = Duration::from_secs(900);

/// Waits for the program, and until nobody holds its output any more. A process that it left behind would hold the output forever.
fn finish(command: &mut Command) -> Done {
    enum Part {
        Output(String),
        Errors(String),
        Status(io::Result<ExitStatus>),
    }
    let what = format!("{command:?}");
    let mut child = match command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(e) => panic!("{what}: {e}"),
    };
    let id = child.id();
    let (sender, parts) = channel();
    let tell = |part: Box<dyn FnOnce() -> Part + Send>| {
        let sender = sender.clone();
        thread::spawn(move || sender.send(part()));
    };
    let (output, errors) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
    tell(Box::new(|| Part::Output(all_of(output))));
    tell(Box::new(|| Part::Errors(all_of(errors))));
    tell(Box::new(move || Part::Status(child.wait())));

    let (mut stdout, mut stderr, mut status) = (None, None, None);
    let mut until = Instant::now() + LONGEST;
    while stdout.is_none() || stderr.is_none() || status.is_none() {
        match parts.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(Part::Output(text)) => stdout = Some(text),
            Ok(Part::Errors(text)) => stderr = Some(text),
            Ok(Part::Status(ended)) => {
                status = Some(ended.unwrap());
                until = Instant::now() + PATIENCE;
            }
            Err(_) if status.is_some() => {
                panic!("{what} has ended ({status:?}), but a process that it started has not")
            }
            Err(_) => {
                // SAFETY: the process is ours, and nobody has waited for it yet, so no other process has its number.
                unsafe { libc::kill(id as i32, libc::SIGKILL) };
                panic!("{what} does not end");
            }
        }
    }
    let status = status.unwrap();
    Done { ok: status.success(), stdout: stdout.unwrap(), stderr: stderr.unwrap(), what: format!("{what}: {status}") }
}

fn all_of(mut from: impl Read) -> String {
    let mut bytes = Vec::new();
    let _ = from.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A running program that gets input.
pub struct Process {
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
    seen: String,
    daemon: Option<i32>,
}

impl Process {
    pub fn start(program: impl AsRef<OsStr>, args: &[&str]) -> Process {
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (sender, lines) = channel();
        let forward = |from: Box<dyn Read + Send>| {
            let sender = sender.clone();
            thread::spawn(move || {
                for line in BufReader::new(from).lines().map_while(Result::ok) {
                    let _ = sender.send(line);
                }
            });
        };
        forward(Box::new(child.stdout.take().unwrap()));
        forward(Box::new(child.stderr.take().unwrap()));
        let input = child.stdin.take();
        Process { child, input, lines, seen: String::new(), daemon: None }
    }

    /// Waits for a line that contains `text`. Returns what follows the text.
    #[track_caller]
    pub fn line_after(&mut self, text: &str) -> String {
        let until = Instant::now() + PATIENCE;
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    writeln!(self.seen, "{line}").unwrap();
                    if let Some((_, after)) = line.split_once(text) {
                        return after.to_owned();
                    }
                }
                Err(e) => panic!("no line with {text:?} ({e}) in\n{}", self.seen),
            }
        }
    }

    pub fn send(&mut self, text: &str) {
        self.input.as_mut().expect("its input has not ended").write_all(text.as_bytes()).unwrap();
    }

    pub fn end_input(&mut self) {
        self.input = None;
    }

    pub fn signal(&mut self, number: i32) {
        // SAFETY: the process is ours and was not waited for yet, so no other process has its number.
        unsafe { libc::kill(self.child.id() as i32, number) };
    }

    pub fn terminate(&mut self) {
        self.signal(libc::SIGTERM);
    }

    /// Notes a daemon that the program started. It is killed if the test fails.
    pub fn left_behind(&mut self, daemon: i32) {
        self.daemon = Some(daemon);
    }

    /// Waits until its output ends, including that of its daemon. The program must have succeeded.
    #[track_caller]
    pub fn passed(&mut self) {
        let until = Instant::now() + PATIENCE;
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => writeln!(self.seen, "{line}").unwrap(),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(e) => panic!("the program does not end ({e}):\n{}", self.seen),
            }
        }
        self.daemon = None;
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}:\n{}", self.seen);
    }

    pub fn seen(&self) -> &str {
        &self.seen
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.input = None;
        if let Some(daemon) = self.daemon {
            // SAFETY: the daemon has not closed its output yet, so it runs.
            unsafe { libc::kill(daemon, libc::SIGKILL) };
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
