//! Visits all versions of keys, also those of deleted keys.

use core::ops::ControlFlow;

use super::Index;
use super::history::Version;
use super::tree::Node;
use super::walk::Bounds;
use crate::schema::RevisionKey;

/// Gets a key, a version of it, and whether that is its newest one.
type VersionVisitor<'v> = dyn FnMut(&[u8], &Version, bool) -> ControlFlow<()> + 'v;

impl Index {
    /// Visits versions in the order of key and revision, from `from` on, until `visit` breaks.
    pub(in crate::mvcc) fn visit_versions(
        &self,
        from: (&[u8], RevisionKey),
        visit: &mut VersionVisitor<'_>,
    ) {
        let (key, revision) = from;
        let _ = walk(&self.root, Bounds { from: Some(key), until: None }, revision, visit);
    }
}

fn walk(
    node: &Node,
    bounds: Bounds<'_>,
    first: RevisionKey,
    visit: &mut VersionVisitor<'_>,
) -> ControlFlow<()> {
    let (start, end) = node.span(bounds);
    match node {
        Node::Leaf(leaf) => (start..end).try_for_each(|place| {
            let key = leaf.keys.get(place);
            let history = &leaf.histories[place];
            let from = if bounds.from == Some(key) { first } else { RevisionKey::default() };
            history.visit(from, &mut |version| visit(key, version, version == history.newest()))
        }),
        Node::Branch(branch) => (start..=end).try_for_each(|place| {
            walk(&branch.children[place].node, bounds.inside(place, (start, end)), first, visit)
        }),
    }
}
