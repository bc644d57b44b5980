//! etcd: three servers. Every client connects to the leader, which is the fastest.

use std::time::{Duration, SystemTime};

use etcd_client::{Client, LockOptions, Txn, TxnOp};

use crate::blocking::{Blocking, complete};
use crate::consensus::{BATCHES_IN_FLIGHT, Store, batches, first_success, scattered};
use crate::workloads::{KEYS, Renewal, Result, System, Worker, eventually, key, value, verify, worker};

pub struct Etcd {
    leader: String,
}

fn connect(place: &str) -> Result<Blocking<Client>> {
    Blocking::new(async { Ok(Client::connect([place], None).await?) })
}

fn transaction(entries: impl Iterator<Item = (String, u64)>) -> Txn {
    Txn::new().and_then(Vec::from_iter(entries.map(|(key, number)| TxnOp::put(key, value(number), None))))
}

async fn grant(client: &mut Client, time: Duration) -> Result<i64> {
    let lease = client.lease_grant(time.as_secs() as i64, None).await?;
    if lease.ttl() as u64 != time.as_secs() {
        return Err(
            format!("etcd extended a lease of {time:?} to {} s; lower its election timeout", lease.ttl()).into()
        );
    }
    Ok(lease.id())
}

impl Store for Etcd {
    fn connect(places: &[String]) -> Result<Etcd> {
        eventually(|| {
            let status = |place: &String| connect(place)?.run(async |client| Ok(client.status().await?));
            let all = places.iter().map(status).collect::<Result<Vec<_>>>()?;
            let leads = |id| all.iter().all(|status| status.leader() == id);
            let leader = all.iter().position(|status| status.header().is_some_and(|header| leads(header.member_id())));
            Ok(Etcd { leader: places[leader.ok_or("the servers have no common leader")?].clone() })
        })
    }

    fn first_write(places: &[String]) -> Result<SystemTime> {
        first_success(places, |place| {
            connect(place)?.run(async |client| Ok(client.put("first", value(0), None).await.map(drop)?))
        })
    }

    fn load(&self, keys: u64) -> Result<()> {
        connect(&self.leader)?.run(async |client| {
            let requests = batches(keys).map(|batch| {
                let mut store = client.kv_client();
                async move { Ok(store.txn(transaction(batch.map(|n| (key(n), n)))).await.map(drop)?) }
            });
            complete(BATCHES_IN_FLIGHT, requests).await
        })
    }

    /// A range request is linearizable by default.
    fn read(&self, keys: u64) -> Result<Worker<'_>> {
        Ok(connect(&self.leader)?.pipeline(move |client, turn| {
            let (mut store, n) = (client.kv_client(), scattered(turn, keys));
            async move { verify(n, store.get(key(n), None).await?.kvs().first().ok_or("a key is missing")?.value()) }
        }))
    }
}

impl System for Etcd {
    fn put(&self) -> Result<Worker<'_>> {
        Ok(connect(&self.leader)?.pipeline(|client, turn| {
            let (mut store, n) = (client.kv_client(), turn % KEYS);
            async move { Ok(store.put(key(n), value(n), None).await.map(drop)?) }
        }))
    }

    fn lock(&self, _client: usize) -> Result<Worker<'_>> {
        let mut client = connect(&self.leader)?;
        // It outlasts any workload.
        let lease = client.run(async |client| grant(client, Duration::from_secs(300)).await)?;
        Ok(worker(move |_| {
            client.run(async |client| {
                let lock = client.lock("lock", Some(LockOptions::new().with_lease(lease))).await?;
                client.unlock(lock.key()).await?;
                Ok(1)
            })
        }))
    }

    fn hold(&self, time: Duration) -> Result<Renewal<'_>> {
        let mut client = connect(&self.leader)?;
        let (mut keeper, mut replies) = client.run(async |client| {
            let lease = grant(client, time).await?;
            client.lock("lock", Some(LockOptions::new().with_lease(lease))).await?;
            Ok(client.lease_keep_alive(lease).await?)
        })?;
        Ok(Box::new(move || {
            client.run(async |_| {
                tokio::time::sleep(time / 3).await;
                keeper.keep_alive().await?;
                replies.message().await?.filter(|reply| reply.ttl() > 0).ok_or("the lease was lost")?;
                Ok(())
            })
        }))
    }

    /// A key for each event, and a transaction for each batch.
    fn append(&self, batch: u64) -> Result<Worker<'_>> {
        let mut client = connect(&self.leader)?;
        Ok(worker(move |turn| {
            let events = transaction((0..batch).map(|i| (format!("log/{batch}/{turn:012}/{i:03}"), turn)));
            client.run(async |client| Ok(client.txn(events).await.map(|_| batch)?))
        }))
    }
}
