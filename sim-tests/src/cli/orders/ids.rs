//! Models and traces number the members 1 to 3. The real state machines get IDs of 64 bits.

use quorate_core::ids::{ClusterId, MemberId};

pub(super) const MEMBERS: [u64; 3] = [1, 2, 3];
pub(super) const CLUSTER: ClusterId = ClusterId(0xcdf8_1819_4e3a_8c32);
/// The IDs are sorted, and too large to be mistaken for a log index. Two are negative as signed
/// numbers.
const IDS: [u64; 3] = [0x5b1c_07e4_92ad_3f01, 0x9e62_d8b0_41c7_5a02, 0xf3a9_6c15_e80b_d403];

/// The place of a member in an array.
pub(super) const fn slot(member: u64) -> usize {
    member as usize - 1
}

pub(super) const fn id_of(member: u64) -> MemberId {
    MemberId(IDS[slot(member)])
}

pub(super) fn number_of(id: u64) -> u64 {
    MEMBERS.into_iter().find(|member| id_of(*member).get() == id).expect("the ID of a member")
}
