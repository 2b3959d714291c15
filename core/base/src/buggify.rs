//! Planted bugs, which test whether the simulator finds them.
//!
//! `bug!(faults, 7, wrong, right)` evaluates `wrong` only in a build with the feature `planted`, and only on a node
//! whose [`Faults`] contain bug 7. A release binary contains neither the wrong code nor the marker.

/// The planted bug of a node. Empty in production.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The number of the planted bug: `Some(7)` for B07.
    #[cfg(feature = "planted")]
    pub bug: Option<u16>,
}

/// A text that a binary contains if it was built with planted bugs. Release binaries are checked for it.
#[cfg(feature = "planted")]
pub const PLANTED_MARKER: &str = "shardforge-planted-bug";

impl Faults {
    /// Enables a bug. It has no effect without the feature `planted`.
    pub fn with_bug(_bug: Option<u16>) -> Self {
        Self {
            #[cfg(feature = "planted")]
            bug: _bug,
        }
    }

    /// Whether the planted bug `number` is active on this node, or in the whole process.
    #[cfg(feature = "planted")]
    pub fn planted(&self, number: u16) -> bool {
        std::hint::black_box(PLANTED_MARKER);
        !crate::probe::keeps(crate::probe::of_bug(number)) || self.bug == Some(number)
    }

    /// Returns `false`, because this build contains no planted bugs.
    #[cfg(not(feature = "planted"))]
    pub const fn planted(&self, _number: u16) -> bool {
        false
    }
}

/// `bug!(faults, 7, wrong, right)` evaluates `right`, or `wrong` if bug 7 is planted on this node.
#[macro_export]
macro_rules! bug {
    ($faults:expr, $number:literal, $wrong:expr, $right:expr) => {{
        #[cfg(feature = "planted")]
        {
            if $faults.planted($number) { $wrong } else { $right }
        }
        #[cfg(not(feature = "planted"))]
        {
            let _ = &$faults;
            $right
        }
    }};
}
