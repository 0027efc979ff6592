//! Removes items from a plan's lists: whole kinds first, then ranges, then single items.

use std::collections::BTreeSet;

use quorate_io_sim::world::Plan;

use super::Shrinking;

/// Lists below this length are short enough to try each removal with several seeds.
const SHORT: usize = 20;
/// Number of those seeds.
const SEEDS_OF_SHORT: u32 = 6;

/// An item of a plan's list.
trait ListItem: Clone {
    /// The kind of item.
    fn word(&self) -> &'static str;
}

macro_rules! listed {
    ($($name:ident $field:ident),*) => {$(
        impl ListItem for quorate_io_sim::world::plan::$name {
            fn word(&self) -> &'static str {
                self.$field.word()
            }
        }
    )*};
}

listed!(TimedFault fault, TimedCall client_call);
listed!(TimedMemberChange member_change, TimedAuthChange order);

/// Selects one of a plan's lists.
type List<T> = fn(&mut Plan) -> &mut Vec<T>;

impl Shrinking<'_> {
    /// Removes all faults, calls, membership changes or auth changes, or all of one kind.
    pub(super) fn drop_families(&mut self) {
        self.drop_words(|plan| &mut plan.faults);
        self.drop_words(|plan| &mut plan.member_changes);
        self.drop_words(|plan| &mut plan.auth_changes);
        self.drop_words(|plan| &mut plan.client_calls);
    }

    fn drop_words<T: ListItem>(&mut self, list: List<T>) {
        let mut plan = self.plan.clone();
        let words: BTreeSet<_> = list(&mut plan).drain(..).map(|item| item.word()).collect();
        if self.accept(plan) {
            return;
        }
        for word in words {
            let mut plan = self.plan.clone();
            list(&mut plan).retain(|item| item.word() != word);
            self.accept(plan);
        }
    }

    /// Removes every range that the failure does not need (Zeller's ddmin, complements only).
    pub(super) fn thin_out(&mut self) {
        self.thin_list(|plan| &mut plan.faults);
        self.thin_list(|plan| &mut plan.member_changes);
        self.thin_list(|plan| &mut plan.auth_changes);
        self.thin_list(|plan| &mut plan.client_calls);
    }

    fn thin_list<T>(&mut self, list: List<T>) {
        let length = |plan: &mut Plan| list(plan).len();
        let mut stretch = length(&mut self.plan).div_ceil(2);
        while stretch > 0 {
            let mut from = 0;
            while from < length(&mut self.plan) {
                let mut plan = self.plan.clone();
                let items = list(&mut plan);
                let to = items.len().min(from + stretch);
                items.drain(from..to);
                let tries = if items.len() < SHORT { SEEDS_OF_SHORT } else { 1 };
                if !self.accept_with_seeds(tries, |_, _| plan.clone()) {
                    from += stretch;
                }
            }
            stretch /= 2;
        }
    }
}
