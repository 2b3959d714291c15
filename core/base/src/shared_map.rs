//! An ordered map whose clones share their entries.
//!
//! The entries are stored in pages. A clone copies one pointer for each page, and a change copies one page.

use std::borrow::Borrow;
use std::rc::Rc;

/// A page with more entries is split.
const PAGE_ENTRIES_MAX: usize = 128;

/// An ordered map that is cheap to clone. See the module.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    /// No page is empty.
    pages: Vec<Rc<Vec<(K, V)>>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (page, at) = self.position(|other| other.borrow() < key);
        let (found, value) = &self.pages.get(page)?[at];
        (found.borrow() == key).then_some(value)
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.pages.iter().flat_map(|page| page.iter()).map(|(_, value)| value)
    }

    /// Returns the entries in order, without the first ones, for whose keys `is_skipped` holds.
    pub fn after(&self, is_skipped: impl Fn(&K) -> bool) -> impl Iterator<Item = &(K, V)> {
        let (page, at) = self.position(is_skipped);
        self.pages[page..].iter().flat_map(|page| page.iter()).skip(at)
    }

    /// Adds or replaces an entry, or removes it for `None`.
    pub fn set(&mut self, key: K, value: Option<V>) {
        let (mut number, mut at) = self.position(|other| *other < key);
        if number == self.pages.len() {
            if self.pages.is_empty() {
                self.pages.push(Rc::default());
            }
            number = self.pages.len() - 1;
            at = self.pages[number].len();
        }
        let page = Rc::make_mut(&mut self.pages[number]);
        let exists = page.get(at).is_some_and(|(found, _)| *found == key);
        page.splice(at..at + usize::from(exists), value.map(|value| (key, value)));
        if page.is_empty() {
            self.pages.remove(number);
        } else if PAGE_ENTRIES_MAX < page.len() {
            let upper = page.split_off(PAGE_ENTRIES_MAX / 2);
            self.pages.insert(number + 1, Rc::new(upper));
        }
    }

    /// Returns the page and the position of the first key that is not skipped.
    fn position(&self, is_skipped: impl Fn(&K) -> bool) -> (usize, usize) {
        let number = self.pages.partition_point(|page| is_skipped(&page[page.len() - 1].0));
        let page = self.pages.get(number);
        (number, page.map_or(0, |page| page.partition_point(|(key, _)| is_skipped(key))))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;

    #[test]
    fn each_clone_keeps_the_entries_of_an_ordinary_map() {
        let mut rng = Rng::new(1);
        let mut clones = Vec::new();
        let mut map = SharedMap::default();
        let mut model = BTreeMap::new();
        for step in 0..20_000 {
            let key = rng.below(1_000);
            let value = rng.chance(if step < 8_000 { 0.7 } else { 0.01 }).then_some(step);
            map.set(key, value);
            model.remove(&key);
            model.extend(value.map(|value| (key, value)));
            assert_eq!(map.get(&key), value.as_ref());
            clones.extend((step % 500 == 0).then(|| (key, map.clone(), model.clone())));
        }
        for (key, map, model) in clones {
            assert!(map.values().eq(model.values()));
            assert!(map.after(|other| *other < key).map(|(k, v)| (k, v)).eq(model.range(key..)));
        }
    }
}
