//! ZooKeeper: three servers. Every client connects to the leader, which is the fastest.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::blocking::{Blocking, complete};
use crate::consensus::{BATCHES_IN_FLIGHT, Store, batches, first_success, scattered};
use crate::workloads::{KEYS, LIMIT, Renewal, Result, System, Worker, eventually, key, value, verify, worker};

/// A session that does not expire during a workload.
const LONG: Duration = Duration::from_secs(20);

pub struct ZooKeeper {
    leader: String,
}

fn connect(place: &str, session: Duration) -> Result<Blocking<Client>> {
    Blocking::new(async {
        let client = Client::connector().with_session_timeout(session).with_fail_eagerly().connect(place).await?;
        match client.session_timeout() {
            granted if granted == session => Ok(client),
            granted => Err(format!("ZooKeeper changed a session of {session:?} to {granted:?}; lower its tick").into()),
        }
    })
}

/// A server's role, from its `srvr` command.
fn mode(place: &str) -> Result<String> {
    let mut stream = TcpStream::connect(place)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(b"srvr")?;
    let text = io::read_to_string(stream)?;
    Ok(text.lines().find_map(|line| line.strip_prefix("Mode: ")).ok_or("the server is not ready")?.to_owned())
}

/// Creates the nodes in one transaction.
async fn create_all(client: &Client, mode: CreateMode, nodes: impl Iterator<Item = (String, u64)>) -> Result<()> {
    let mut writer = client.new_multi_writer();
    for (path, number) in nodes {
        writer.add_create(&path, &value(number), &mode.with_acls(Acls::anyone_all()))?;
    }
    Ok(writer.commit().await.map(drop)?)
}

/// Follows ZooKeeper's lock recipe, and returns the holder's node. The crate's own lock cannot await its release.
async fn lock(client: &Client) -> Result<String> {
    let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
    let own = format!("n{}", client.create("/lock/n", b"", &options).await?.1);
    while let Some(previous) = client.list_children("/lock").await?.into_iter().filter(|name| *name < own).max() {
        match client.get_and_watch_data(&format!("/lock/{previous}")).await {
            Err(Error::NoNode) => {}
            found => _ = found?.2.changed().await,
        }
    }
    Ok(format!("/lock/{own}"))
}

impl Store for ZooKeeper {
    fn connect(places: &[String]) -> Result<ZooKeeper> {
        eventually(|| {
            let modes = places.iter().map(|place| mode(place)).collect::<Result<Vec<_>>>()?;
            let leader = places[modes.iter().position(|mode| mode == "leader").ok_or("no server leads")?].clone();
            let (mut client, options) = (connect(&leader, LONG)?, CreateMode::Persistent.with_acls(Acls::anyone_all()));
            for parent in ["/lock", "/log"] {
                client.run(async |client| Ok(client.mkdir(parent, &options).await?))?;
            }
            Ok(ZooKeeper { leader })
        })
    }

    fn first_write(places: &[String]) -> Result<SystemTime> {
        first_success(places, |place| {
            connect(place, LONG)?.run(async |client| Ok(client.set_data("/", &value(0), None).await.map(drop)?))
        })
    }

    fn load(&self, keys: u64) -> Result<()> {
        connect(&self.leader, LONG)?.run(async |client| {
            let requests =
                batches(keys).map(|batch| create_all(client, CreateMode::Persistent, batch.map(|n| (key(n), n))));
            complete(BATCHES_IN_FLIGHT, requests).await
        })
    }

    /// A read after `sync` is the closest that ZooKeeper offers. The leader answers it without confirming its quorum.
    fn read(&self, keys: u64) -> Result<Worker<'_>> {
        Ok(connect(&self.leader, LONG)?.pipeline(move |client, turn| {
            let (client, n) = (client.clone(), scattered(turn, keys));
            async move {
                let path = key(n);
                let (synced, read) = (client.sync(&path), client.get_data(&path));
                synced.await?;
                verify(n, &read.await?.0)
            }
        }))
    }
}

impl System for ZooKeeper {
    /// The keys must be loaded.
    fn put(&self) -> Result<Worker<'_>> {
        Ok(connect(&self.leader, LONG)?.pipeline(|client, turn| {
            let (client, n) = (client.clone(), turn % KEYS);
            async move { Ok(client.set_data(&key(n), &value(n), None).await.map(drop)?) }
        }))
    }

    fn lock(&self, _client: usize) -> Result<Worker<'_>> {
        let mut client = connect(&self.leader, LONG)?;
        Ok(worker(move |_| {
            client.run(async |client| Ok(client.delete(&lock(client).await?, None).await.map(|()| 1)?))
        }))
    }

    /// Any request renews the session.
    fn hold(&self, lease: Duration) -> Result<Renewal<'_>> {
        let mut client = connect(&self.leader, lease)?;
        let node = client.run(async |client| lock(client).await)?;
        Ok(Box::new(move || {
            client.run(async |client| {
                tokio::time::sleep(lease / 3).await;
                client.check_stat(&node).await?.ok_or("the lock was lost")?;
                Ok(())
            })
        }))
    }

    /// A sequential node for each event, and a transaction for each batch.
    fn append(&self, batch: u64) -> Result<Worker<'_>> {
        let mut client = connect(&self.leader, LONG)?;
        Ok(worker(move |turn| {
            let events = (0..batch).map(|_| ("/log/e".to_owned(), turn));
            client
                .run(async |client| create_all(client, CreateMode::PersistentSequential, events).await)
                .map(|()| batch)
        }))
    }
}
