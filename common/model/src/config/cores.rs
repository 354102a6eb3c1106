//! Lists of CPUs.

use std::fmt;
use std::str::FromStr;

/// `cores = "auto"` or `cores = "0-3,6"`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cores {
    /// All CPUs the process may run on.
    Auto,
    /// `auto` where the CPU quota of the cgroup is worth only as many CPUs as these.
    Quota(Vec<u32>),
    List(Vec<u32>),
}

/// The CPUs of `0-3,6`, ascending and each once.
fn cpus(text: &str) -> Option<Vec<u32>> {
    let mut set = [false; CPU_MAX as usize + 1];
    for part in text.split(',') {
        let part = part.trim();
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (cpu(first)?, cpu(last)?);
        if first > last {
            return None;
        }
        set[first as usize..=last as usize].fill(true);
    }
    Some((0..=CPU_MAX).filter(|cpu| set[*cpu as usize]).collect())
}

fn cpu(text: &str) -> Option<u32> {
    let text = text.trim();
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|cpu| plain && *cpu <= CPU_MAX)
}

/// Largest CPU number: the kernel's own bound for a CPU set of the usual size.
const CPU_MAX: u32 = 1_023;

/// `auto`, or CPU numbers and ranges; how many there may be is checked where the list is used.
impl FromStr for Cores {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.trim() == "auto" {
            return Ok(Self::Auto);
        }
        cpus(text).map(Self::List).ok_or_else(|| {
            format!("allowed: auto, or CPUs from 0 to {CPU_MAX} and ranges of them, such as 0-3,6")
        })
    }
}

/// Writes `auto` or the shortest list of ranges, which [`Cores::from_str`] parses.
impl fmt::Display for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::List(cpus) = self else {
            return f.write_str("auto");
        };
        let mut separator = "";
        for run in cpus.chunk_by(|a, b| a.checked_add(1) == Some(*b)) {
            match run {
                [one] => write!(f, "{separator}{one}")?,
                [first, .., last] => write!(f, "{separator}{first}-{last}")?,
                [] => {}
            }
            separator = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn cpu_lists_are_sorted_and_name_each_cpu_once() {
        assert_eq!("auto".parse(), Ok(Cores::Auto));
        assert_eq!("6, 0-3,2".parse(), Ok(Cores::List(vec![0, 1, 2, 3, 6])));
        for wrong in ["", ",", "3-1", "1024", "0-", "a", "1,,2", "+1", "0-4294967296"] {
            assert!(wrong.parse::<Cores>().is_err(), "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn cores_read_back_what_they_show(mut cpus in proptest::collection::vec(0..=CPU_MAX, 1..40)) {
            cpus.sort_unstable();
            cpus.dedup();
            let cores = Cores::List(cpus);
            prop_assert_eq!(cores.to_string().parse(), Ok(cores));
        }

        #[test]
        fn any_text_is_read_or_refused(text in ".{0,40}") {
            let _ = text.parse::<Cores>();
        }
    }
}
