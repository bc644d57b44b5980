//! Registers, flags, nested collections, projections and jobs that run once.

use std::thread;

use crate::support::{SOON, node};
use bruit::{Code, CollectionKind, Config, Copies, Error, LogEvent, Node, Profile, Projection};

#[test]
fn registers_and_flags_are_the_empty_key_of_a_map_and_a_set() -> bruit::Result<()> {
    let a = node("a");
    let (register, flag) = (a.register("leader")?, a.flag("paused")?);
    assert!(register.get()?.is_none() && !flag.is_enabled()?);
    register.put(b"a", None)?;
    flag.enable(None)?;
    assert_eq!(&*a.collection(CollectionKind::Map, "leader")?.get(b"")?.unwrap().value.unwrap(), b"a");
    assert!(register.values()?.len() == 1 && flag.is_enabled()? && flag.collection().len() == 1);
    register.delete()?;
    flag.disable()?;
    assert!(register.get()?.is_none() && !flag.is_enabled()?);
    Ok(())
}

#[test]
fn a_nested_collection_has_only_its_own_keys() -> bruit::Result<()> {
    let a = node("a");
    let carts = a.collection(CollectionKind::Set, "carts")?;
    let (ann, other) = (carts.nested(b"ann"), carts.nested(b"ann\0"));
    ann.insert(b"apple", None)?;
    other.insert(b"pear", None)?;
    assert!(carts.get(b"ann\0apple")?.is_some());
    assert!(ann.list()?.iter().map(|entry| &*entry.key).eq([b"apple"]));
    ann.clear()?;
    assert_eq!(carts.outer_keys()?, [b"ann\0"]);
    Ok(())
}

#[test]
fn a_restored_projection_applies_each_event_once_on_another_replica() -> bruit::Result<()> {
    let (a, b) = (node("a"), node("b"));
    let (ours, theirs) = (a.log("orders")?, b.log("orders")?);
    let add = |sum: &mut u8, event: &LogEvent| *sum += event.data[0];
    ours.append_all(&[("", &[1]), ("", &[2])])?;
    theirs.append("", &[4])?;
    let mut total = Projection::new(0);
    total.catch_up(&ours, SOON, add)?;
    assert_eq!(total.state, 3);
    let mut restored: Projection<u8> = serde_json::from_str(&serde_json::to_string(&total).unwrap()).unwrap();
    b.join(&[&a.address()?.to_string()], SOON)?;
    ours.wait(ours.append("", &[8])?, Copies::Others(1), SOON)?;
    restored.catch_up(&theirs, SOON, add)?;
    assert_eq!((restored.state, restored.missing()), (15, 0));
    Ok(())
}

#[test]
fn a_job_runs_until_one_caller_completes_it() -> bruit::Result<()> {
    let lease = std::time::Duration::from_secs(3);
    let config =
        Config::builder(Profile::Local).name("a").bind("127.0.0.1:0").quorum("a").quorum_lease(lease).build()?;
    let a = Node::new(&config, None)?;
    a.start()?;
    let jobs = a.agreed("jobs")?;
    let failed = jobs.run_once(b"day", SOON, |_| Err::<(), _>(Error::new(Code::Io, "no disk")));
    assert_eq!(failed.unwrap_err().code, Code::Io);
    // The completion of a job that has lost its lock is not recorded.
    assert_eq!(jobs.run_once(b"day", SOON, |lock| lock.cancel()).unwrap_err().code, Code::Lost);
    let run = || jobs.run_once(b"day", SOON, |lock| lock.check()).unwrap();
    let fences = thread::scope(|scope| [(); 4].map(|()| scope.spawn(run)).map(|caller| caller.join().unwrap()));
    assert_eq!(fences.iter().flatten().count(), 1);
    jobs.delete(b"day", SOON)?;
    assert!(run() > fences.into_iter().max().flatten());
    Ok(())
}
