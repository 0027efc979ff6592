//! The reasons for which a member sends its clients to other members.

/// Why a member cannot serve, while others may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unfit {
    /// It does not hear a quorum of the voters, or its leader does not hear it.
    CutOff,
    /// Its disk lacks entries that a quorum has had for a while.
    LogBehind,
    /// It has committed entries to apply, but makes no progress.
    NotApplying,
    /// Its disk is nearly full, so it gets no entries.
    DiskFull,
    /// Its data is corrupt.
    Damaged,
}

impl Unfit {
    /// The reason in words for operators.
    pub const fn why(self) -> &'static str {
        match self {
            Self::CutOff => "it is cut off from the other members",
            Self::LogBehind => "its disk lacks entries that a majority has",
            Self::NotApplying => "it does not apply its entries",
            Self::DiskFull => "its disk is nearly full",
            Self::Damaged => "its data is corrupt",
        }
    }
}
