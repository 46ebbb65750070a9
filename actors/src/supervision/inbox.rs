//! A data queue alongside an actor's mailbox: items wait here, and the mailbox carries only the wake-up.
//!
//! One message per hook would cost as much as processing the hook. The queue has no limit of its own: every item already
//! holds a permit, so the permits bound it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Created with the supervision tree. It outlives its actor, so a restarted actor finds the remaining items.
pub(crate) struct Inbox<T> {
    items: Arc<Mutex<VecDeque<T>>>,
}

impl<T> Inbox<T> {
    fn lock(&self) -> MutexGuard<'_, VecDeque<T>> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn push(&self, item: T) {
        self.lock().push_back(item);
    }

    /// Removes the next item if `fits` accepts it.
    pub(crate) fn pop_if(&self, fits: impl FnOnce(&T) -> bool) -> Option<T> {
        let mut items = self.lock();
        if fits(items.front()?) { items.pop_front() } else { None }
    }

    /// Up to `max` items, oldest first.
    pub(crate) fn take(&self, max: usize) -> Vec<T> {
        let mut items = self.lock();
        let count = items.len().min(max);
        items.drain(..count).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().len()
    }
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self { items: Arc::default() }
    }
}

impl<T> Clone for Inbox<T> {
    fn clone(&self) -> Self {
        Self { items: Arc::clone(&self.items) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_leave_in_the_order_they_came_and_what_does_not_fit_stays_in_front() {
        let inbox = Inbox::default();
        (1..=4).for_each(|item| inbox.push(item));
        assert_eq!(inbox.take(2), [1, 2]);
        assert_eq!(inbox.pop_if(|item| *item > 3), None);
        assert_eq!(inbox.pop_if(|item| *item == 3), Some(3));
        assert_eq!((inbox.len(), inbox.is_empty()), (1, false));
    }
}
