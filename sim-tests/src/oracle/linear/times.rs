//! Real time: an operation that returned before another was called must come before it.
//!
//! A coordinate is a position in the order of committed calls, which the replay has assigned. A
//! `Stretch` is a range of coordinates, and a `place` is a position in the list of operations.

use quorate_proto::etcdserverpb::{self as pb, request_op::Request};

use super::replay::{Places, Stretch};
use super::{Earliest, NAME, name};
use crate::history::{Call, Operation, Outcome, Reply};

/// For each operation, the coordinates that real time allows: after all operations that returned
/// before its call, and before all that were called after its return.
pub(super) type Windows = Vec<Stretch>;

/// Checks the order, and that no read below the compacted revision was answered after the
/// compaction. Returns the windows.
///
/// Positions and times are intervals, so one look at each operation is enough: the greatest lower
/// end of all operations that returned before its call must not exceed its upper end.
pub(super) fn check(
    operations: &[Operation],
    mut places: Places,
    earliest: &mut Earliest,
) -> Windows {
    let all = windows(operations, &places);
    let mut misplaced = Vec::new();
    for (place, operation) in operations.iter().enumerate() {
        let Some(stretch) = places.operations[place] else { continue };
        let before = if operation.call.is_serializable() { 0 } else { all[place].first };
        if before > stretch.last {
            misplaced.push(place);
            earliest.note_operation(operation, NAME, || {
                let earlier = operations.iter().enumerate().find(|(other, it)| {
                    places.operations[*other].is_some_and(|stretch| stretch.first == before)
                        && it.returned.is_some_and(|returned| returned < operation.called)
                });
                let earlier = earlier.map_or_else(String::new, |(_, it)| name(it));
                format!("{} comes before {earlier}, which had returned earlier", name(operation))
            });
        }
        if let Err(what) = check_compaction(operation, &places, stretch.first.max(before)) {
            earliest.note_operation(operation, NAME, || what);
        }
    }
    if misplaced.is_empty() {
        return all;
    }
    // The windows are computed again without the misplaced operations. Otherwise a stale read would
    // make correct refusals before it look wrong.
    for place in misplaced {
        places.operations[place] = None;
    }
    windows(operations, &places)
}

fn windows(operations: &[Operation], places: &Places) -> Windows {
    let count = operations.len();
    let mut by_call: Vec<usize> = (0..count).collect();
    by_call.sort_by_key(|place| operations[*place].called);
    let mut by_return: Vec<usize> =
        (0..count).filter(|place| operations[*place].returned.is_some()).collect();
    by_return.sort_by_key(|place| operations[*place].returned);

    let mut windows = vec![Stretch { first: 0, last: usize::MAX }; count];
    let mut next = 0;
    let mut greatest = 0;
    for place in by_call.iter().copied() {
        while let Some(other) = by_return.get(next).copied()
            && operations[other].returned < Some(operations[place].called)
        {
            let settled = !matches!(operations[other].outcome, Outcome::Unknown);
            let first = places.operations[other].filter(|_| settled).map_or(0, |it| it.first);
            greatest = greatest.max(first);
            next += 1;
        }
        windows[place].first = greatest;
    }
    let mut rest = by_call.as_slice();
    let mut least = usize::MAX;
    for place in by_return.into_iter().rev() {
        while let [before @ .., other] = rest
            && Some(operations[*other].called) > operations[place].returned
        {
            if !operations[*other].call.is_serializable() {
                least = least.min(places.operations[*other].map_or(usize::MAX, |it| it.last));
            }
            rest = before;
        }
        windows[place].last = least;
    }
    windows
}

fn check_compaction(
    operation: &Operation,
    places: &Places,
    earliest_coordinate: usize,
) -> Result<(), String> {
    let Outcome::Ok(reply) = &operation.outcome else { return Ok(()) };
    let passed =
        places.compactions.partition_point(|(coordinate, _)| *coordinate <= earliest_coordinate);
    let compacted = places.compactions[..passed].last().map_or(-1, |(_, revision)| *revision);
    let read = lowest_revision(&operation.call, reply);
    if let Some(revision) = read.filter(|revision| *revision < compacted) {
        let operation = name(operation);
        return Err(format!(
            "{operation} was served revision {revision} after {compacted} was compacted"
        ));
    }
    Ok(())
}

/// The lowest revision that a read requested.
fn lowest_revision(call: &Call, reply: &Reply) -> Option<i64> {
    let asked = |range: &pb::RangeRequest| Some(range.revision).filter(|revision| *revision > 0);
    match (call, reply) {
        (Call::Range(range), _) => asked(range),
        (Call::Txn(txn), Reply::Txn(answer)) if call.is_read() => {
            let branch = if answer.succeeded { &txn.success } else { &txn.failure };
            let revisions = branch.iter().filter_map(|op| match &op.request {
                Some(Request::RequestRange(range)) => asked(range),
                _ => None,
            });
            revisions.min()
        }
        _ => None,
    }
}
