//! Handlers and readers that observe a log. `delivery/log_activity` defines what they receive.

use std::sync::Arc;

use super::{EventLog, Handle};
use crate::api::handlers::WatchHandler;
use crate::delivery::log_activity::{Activity, ActivityFilter, Observer};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::WatchQueue;
use crate::node::replicas::{OpenHandle, OpenLog};
use crate::types::Wait;
use bruit_proto::error::Result;

impl EventLog {
    /// Calls a handler for this log's future appends, received events and exchanges.
    /// [`Node::unsubscribe`](crate::Node::unsubscribe) and [`EventLog::close`] remove the handler.
    pub fn on_activity(&self, filter: ActivityFilter, mut f: impl FnMut(Activity) + Send + 'static) -> Result<u64> {
        let Handle { node, log, .. } = &*self.0;
        self.0.check()?;
        node.start_dispatcher()?;
        let (handler, ready) = WatchHandler::new(node);
        let observer = Arc::new(Observer::new(filter, ready));
        let registration = Registration { log: log.clone(), observer: observer.clone() };
        let next = move || registration.pop().into_iter().for_each(&mut f);
        let id = handler.register(self.0.id().0, &observer.backlog.queue, Box::new(next))?;
        log.add_observer(&observer);
        if let Err(e) = self.0.check() {
            // A thread that closed the handle in the meantime may have looked for handlers before this one was
            // registered.
            node.delivery.callbacks.remove(id);
            return Err(e);
        }
        Ok(id)
    }

    /// Like [`EventLog::on_activity`], but returns a reader.
    pub fn activity(&self, filter: ActivityFilter) -> Result<ActivityReader> {
        self.0.check()?;
        Ok(ActivityReader(Subscription::new(self.0.node.clone(), |ready| {
            let observer = Arc::new(Observer::new(filter, ready));
            self.0.log.add_observer(&observer);
            Activities { _handle: self.0.clone(), registration: Registration { log: self.0.log.clone(), observer } }
        })))
    }
}

/// Removes the observer when its reader ends.
struct Registration {
    log: Arc<OpenLog>,
    observer: Arc<Observer>,
}

impl Registration {
    fn pop(&self) -> Option<Activity> {
        self.observer.backlog.pop()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.log.remove_observer(&self.observer);
    }
}

/// The source of an [`ActivityReader`].
struct Activities {
    /// Keeps the log open.
    _handle: Arc<Handle>,
    registration: Registration,
}

impl Source for Activities {
    type Item = Activity;

    fn queue(&self) -> &WatchQueue {
        &self.registration.observer.backlog.queue
    }

    fn try_next(&self) -> Result<Option<Activity>> {
        Ok(self.registration.pop())
    }
}

/// A queue of a log's activity, for one reader. Created by [`EventLog::activity`].
pub struct ActivityReader(Subscription<Activities>);

impl ActivityReader {
    pub fn try_next(&self) -> Option<Activity> {
        self.0.source.registration.pop()
    }

    /// Returns the next item, or `None` if `wait` expires. Returns `E_CANCELED` if the log was closed.
    pub fn next(&self, wait: Wait) -> Result<Option<Activity>> {
        self.0.next(wait)
    }

    /// Async form of [`ActivityReader::next`], for any executor. It is cancel-safe: dropping the future loses no item.
    pub fn next_async(&self) -> impl Future<Output = Result<Activity>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever an item arrives after
    /// [`ActivityReader::try_next`] found none, and when the log closes.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the reader and wakes the thread or task that waits on it.
    pub fn close(&self) {
        self.0.close();
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::node::Node;
    use crate::runtime::LogEvent;
    use bruit_proto::error::Code;

    const SOON: Wait = Wait::For(Duration::from_secs(20));

    fn node(name: &str, seed: Option<&Node>) -> Node {
        let mut config = bruit_proto::Config::new();
        for (key, value) in [("name", name), ("bind", "127.0.0.1:0"), ("profile", "local")] {
            config.set(key, value).unwrap();
        }
        config.seeds.extend(seed.map(|seed| seed.address().unwrap().to_string()));
        let node = Node::new(&config, None).unwrap();
        node.start().unwrap();
        node.settled(SOON).unwrap();
        node
    }

    fn data(event: &LogEvent) -> String {
        String::from_utf8(event.data.to_vec()).unwrap()
    }

    #[test]
    fn observers_see_what_is_created_received_and_exchanged() {
        let a = node("a", None);
        let b = node("b", Some(&a));
        let (ours, theirs) = (a.log("orders").unwrap(), b.log("orders").unwrap());
        let all = ours.activity(ActivityFilter::default()).unwrap();
        let (exchanged, created, topic) = (false, false, "pa".into());
        let filter = ActivityFilter { exchanged, created, topic, ..ActivityFilter::default() };
        let (tx, rx) = mpsc::channel();
        ours.on_activity(filter, move |activity| tx.send(activity).unwrap()).unwrap();
        ours.append("paid", b"1").unwrap();
        theirs.append("sent", b"2").unwrap();
        theirs.append("paid", b"3").unwrap();
        let Activity::Received { event, from, at } = rx.recv_timeout(Duration::from_secs(20)).unwrap() else {
            panic!("only what others write")
        };
        assert_eq!((&*data(&event), &*from, event.is_own), ("3", "b", false));
        assert!(at >= event.created);
        let mut seen = Vec::new();
        while seen.len() < 3 {
            match all.next(SOON).unwrap().unwrap() {
                Activity::Created(event) => seen.push(format!("own {}", data(&event))),
                Activity::Received { event, .. } => seen.push(data(&event)),
                Activity::Exchanged(..) => {}
                Activity::Missed(_) => panic!("the queue has capacity"),
            }
        }
        seen.sort();
        assert_eq!(seen, ["2", "3", "own 1"]);

        // The member that answers sees the exchange as well.
        let member = "b".into();
        let filter = ActivityFilter { received: false, created: false, member, ..ActivityFilter::default() };
        let only_b = ours.activity(filter).unwrap();
        let c = node("c", Some(&a));
        let late = c.log("orders").unwrap();
        assert_eq!(&*late.exchange(Some("a"), SOON).unwrap().member, "a");
        let exchange = ours.exchange(Some("b"), SOON).unwrap();
        // What members exchange in the background is reported, too.
        let seen = std::iter::from_fn(|| only_b.next(SOON).unwrap());
        let mut seen =
            seen.inspect(|activity| assert!(matches!(activity, Activity::Exchanged(one, _) if &*one.member == "b")));
        assert!(seen.any(|activity| activity == Activity::Exchanged(exchange.clone(), None)));
        ours.close().unwrap();
        assert!(all.is_closed());
        while all.next(SOON).is_ok_and(|rest| rest.is_some()) {}
        assert_eq!(all.next(SOON).unwrap_err().code, Code::Canceled);
    }
}
