//! A member in a process of its own. Dropping it sends SIGKILL.

use std::io::{BufRead, BufReader};
use std::process::Output;

use serde_json::Value;

use crate::support::{Folder, QUICK, Running, bruit, ended, eventually};

pub struct Agent {
    address: String,
    _process: Running,
}

impl Agent {
    /// It is durable if it has a `folder`, in which its name is its `data_dir`.
    pub fn start(name: &str, quorum: &str, folder: Option<&Folder>, seed: Option<&Agent>) -> Agent {
        let mut command = bruit(&format!(
            "agent --node {name} --bind 127.0.0.1:0 --profile local --set quorum={quorum} --set quorum_recovery=manual \
             --set quorum_lease=2s"
        ));
        command.args(QUICK.map(|(option, value)| format!("--set={option}={value}")));
        command.args(folder.map(|folder| format!("--set=data_dir={}", folder.0.join(name).display())));
        command.args(seed.map(|seed| format!("--join={}", seed.address)));
        let mut process = Running(command.spawn().unwrap());
        let lines = BufReader::new(process.0.stderr.take().unwrap()).lines().map_while(Result::ok);
        let mut lines = lines.inspect(|line| eprintln!("{line}"));
        let started = lines.find(|line| line.contains(" started at ")).unwrap();
        std::thread::spawn(move || lines.count());
        Agent { address: started.rsplit(' ').next().unwrap().into(), _process: process }
    }

    /// Waits until all voters are ready.
    #[track_caller]
    pub fn await_voters(&self) {
        eventually("all voters are ready", || {
            let voters = serde_json::from_slice::<Vec<Value>>(&self.output("voters --format json").stdout);
            voters.is_ok_and(|voters| voters.iter().all(|voter| voter["ready"] == true))
        });
    }

    pub fn output(&self, line: &str) -> Output {
        bruit(line).env("BRUIT_ADDRESS", &self.address).output().unwrap()
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "bruit {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --format json"))).unwrap()
    }

    pub fn fails(&self, line: &str) -> (i32, String) {
        ended(&self.output(line))
    }
}
