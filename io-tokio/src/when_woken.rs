//! Polls a future only after its waker was called.
//!
//! A task may wait for rare events beside its work, as a connection waits for the server's
//! shutdown. Without this wrapper, it would poll all those futures again for each call.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A future that is seldom ready.
pub(crate) struct WhenWoken<F> {
    future: F,
    /// Made at the first poll, and again if the task's waker changes.
    alarm: Option<Arc<FlagWaker>>,
}

/// The waker that the inner future gets.
struct FlagWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<F> WhenWoken<F> {
    pub(crate) const fn new(future: F) -> Self {
        Self { future, alarm: None }
    }

    pub(crate) const fn get(&self) -> &F {
        &self.future
    }
}

impl<F: Future + Unpin> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, alarm } = &mut *self;
        alarm.take_if(|alarm| !alarm.task.will_wake(cx.waker()));
        let alarm = alarm.get_or_insert_with(|| {
            Arc::new(FlagWaker { is_woken: AtomicBool::new(true), task: cx.waker().clone() })
        });
        if !alarm.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        Pin::new(future).poll(&mut Context::from_waker(&Waker::from(Arc::clone(alarm))))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn future_is_polled_at_first_after_each_wake_and_for_another_task() {
        let polls = Cell::new(0);
        let inner_waker = RefCell::new(Waker::noop().clone());
        let mut rare = WhenWoken::new(poll_fn(|cx| {
            polls.set(polls.get() + 1);
            inner_waker.replace(cx.waker().clone());
            Poll::<()>::Pending
        }));
        let task = || Arc::new(FlagWaker { is_woken: false.into(), task: Waker::noop().clone() });
        let first = task();
        let second = task();
        let wakers = [&first, &second].map(|task| Waker::from(Arc::clone(task)));
        let mut polls_after = |task: usize| {
            assert!(Pin::new(&mut rare).poll(&mut Context::from_waker(&wakers[task])).is_pending());
            polls.get()
        };
        assert_eq!([polls_after(0), polls_after(0)], [1, 1]);
        inner_waker.borrow().wake_by_ref();
        assert!(first.is_woken.load(Ordering::Acquire));
        assert_eq!([polls_after(0), polls_after(0), polls_after(1)], [2, 2, 3]);
        inner_waker.borrow().wake_by_ref();
        assert!(second.is_woken.load(Ordering::Acquire));
    }
}
