//! A user as the directory keeps it: `generation u8 │ length u16 │ name │ the rest in MessagePack`.

use model::security::User;

/// How many bytes come before the name.
const HEAD_BYTES: usize = 3;

#[derive(Debug)]
pub(super) struct Record(Box<[u8]>);

impl Record {
    /// The control plane bounds names.
    pub fn new(user: &User, generation: u8) -> Self {
        let mut end = user.name.len().min(usize::from(u16::MAX));
        while !user.name.is_char_boundary(end) {
            end -= 1;
        }
        let [low, high] = (end as u16).to_le_bytes();
        let mut bytes = vec![generation, low, high];
        bytes.extend_from_slice(&user.name.as_bytes()[..end]);
        let rest = User { name: String::new(), ..user.clone() };
        rmp_serde::encode::write(&mut bytes, &rest).expect("lists, texts and numbers can be written");
        Self(bytes.into())
    }

    pub fn generation(&self) -> u8 {
        self.0[0]
    }

    pub fn name(&self) -> &str {
        std::str::from_utf8(&self.0[HEAD_BYTES..self.name_end()]).expect("the name was text")
    }

    pub fn user(&self) -> User {
        let rest: User = rmp_serde::from_slice(&self.0[self.name_end()..]).expect("it was written here");
        User { name: self.name().to_owned(), ..rest }
    }

    /// Whether both records hold the same user data.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0[1..] == other.0[1..]
    }

    #[cfg(test)]
    pub fn bytes_len(&self) -> usize {
        self.0.len()
    }

    fn name_end(&self) -> usize {
        HEAD_BYTES + usize::from(u16::from_le_bytes([self.0[1], self.0[2]]))
    }
}
