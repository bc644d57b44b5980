//! The wakers of async tasks that wait for a change.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};

use crate::lock::Mutex;

/// The maximum number of waiting tasks. Not derived; there is usually one. A dropped task stays in the list until the
/// next change. When the list is full, all tasks are woken, and those still waiting register again.
const TASKS_MAX: usize = 32;

#[derive(Debug, Default)]
pub struct Tasks {
    waiting: Mutex<Vec<Waker>>,
    /// Whether any task may be waiting. If none is, a change takes no lock.
    any: AtomicBool,
}

impl Tasks {
    /// Calls `look`. If it has no result yet, the task is woken at the next change.
    pub fn poll<T>(&self, cx: &mut Context<'_>, mut look: impl FnMut() -> Poll<T>) -> Poll<T> {
        let first = look();
        if first.is_ready() {
            return first;
        }
        self.add(cx.waker());
        // Check again, in case the change happened just before the registration.
        look()
    }

    fn add(&self, task: &Waker) {
        let mut waiting = self.waiting.lock();
        if waiting.iter().any(|other| other.will_wake(task)) {
            return;
        }
        let left = if waiting.len() < TASKS_MAX { Vec::new() } else { std::mem::take(&mut *waiting) };
        waiting.push(task.clone());
        self.any.store(true, SeqCst);
        drop(waiting);
        left.into_iter().for_each(Waker::wake);
    }

    /// Called after each change, without any lock that a task may need.
    pub fn wake(&self) {
        if self.any.load(SeqCst) {
            let waiting = {
                let mut waiting = self.waiting.lock();
                self.any.store(false, SeqCst);
                std::mem::take(&mut *waiting)
            };
            waiting.into_iter().for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    impl Task {
        fn wait(self: &Arc<Self>, tasks: &Tasks) {
            let waker = Waker::from(self.clone());
            assert!(tasks.poll(&mut Context::from_waker(&waker), || Poll::<()>::Pending).is_pending());
        }

        fn wakes(&self) -> usize {
            self.0.load(SeqCst)
        }
    }

    #[test]
    fn each_change_wakes_every_waiting_task_once() {
        let (tasks, a, b) = (Tasks::default(), Arc::new(Task::default()), Arc::new(Task::default()));
        a.wait(&tasks);
        a.wait(&tasks);
        b.wait(&tasks);
        tasks.wake();
        tasks.wake();
        assert_eq!((a.wakes(), b.wakes()), (1, 1));
        b.wait(&tasks);
        tasks.wake();
        assert_eq!((a.wakes(), b.wakes()), (1, 2));
    }

    #[test]
    fn a_change_between_the_look_and_the_wait_is_not_lost() {
        let (tasks, mut looks) = (Tasks::default(), 0);
        let result = tasks.poll(&mut Context::from_waker(Waker::noop()), || {
            looks += 1;
            if looks == 2 { Poll::Ready("changed") } else { Poll::Pending }
        });
        assert_eq!(result, Poll::Ready("changed"));
    }

    #[test]
    fn a_full_list_is_woken_and_emptied() {
        let (tasks, all) = (Tasks::default(), [(); TASKS_MAX + 1].map(|()| Arc::new(Task::default())));
        all.iter().for_each(|task| task.wait(&tasks));
        assert_eq!(all.iter().map(|task| task.wakes()).sum::<usize>(), TASKS_MAX);
        assert_eq!(tasks.waiting.lock().len(), 1);
    }
}
