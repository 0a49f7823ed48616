//! Jute, ZooKeeper's serialization format: big-endian numbers, and length-prefixed strings and bytes (−1 means null).

/// A decoding error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

/// Reads a message. Lengths in the message never cause an allocation.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) = self
            .0
            .split_at_checked(count)
            .ok_or(Malformed("a message is truncated"))?;
        self.0 = rest;
        Ok(bytes)
    }

    pub fn int(&mut self) -> Result<i32, Malformed> {
        let bytes = self.take(4)?;
        Ok(i32::from_be_bytes(bytes.try_into().expect("four bytes")))
    }

    pub fn long(&mut self) -> Result<i64, Malformed> {
        let bytes = self.take(8)?;
        Ok(i64::from_be_bytes(bytes.try_into().expect("eight bytes")))
    }

    pub fn boolean(&mut self) -> Result<bool, Malformed> {
        Ok(self.take(1)?[0] != 0)
    }

    pub fn buffer(&mut self) -> Result<Option<Vec<u8>>, Malformed> {
        match usize::try_from(self.int()?) {
            Ok(length) => Ok(Some(self.take(length)?.to_vec())),
            Err(_) => Ok(None),
        }
    }

    pub fn string(&mut self) -> Result<String, Malformed> {
        let bytes = self.buffer()?.unwrap_or_default();
        String::from_utf8(bytes).map_err(|_| Malformed("a string is not valid UTF-8"))
    }

    pub fn strings(&mut self) -> Result<Vec<String>, Malformed> {
        let count = self.int()?.max(0);
        (0..count).map(|_| self.string()).collect()
    }
}

/// Writes a length-prefixed message.
pub struct Writer(Vec<u8>);

impl Writer {
    pub fn new() -> Writer {
        Writer(vec![0; 4])
    }

    pub fn int(&mut self, value: i32) -> &mut Writer {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub fn long(&mut self, value: i64) -> &mut Writer {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub fn boolean(&mut self, value: bool) -> &mut Writer {
        self.0.push(u8::from(value));
        self
    }

    pub fn buffer(&mut self, value: Option<&[u8]>) -> &mut Writer {
        let Some(bytes) = value else {
            return self.int(-1);
        };
        self.int(bytes.len() as i32);
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn string(&mut self, value: &str) -> &mut Writer {
        self.buffer(Some(value.as_bytes()))
    }

    pub fn frame(mut self) -> Vec<u8> {
        let length = (self.0.len() - 4) as i32;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0
    }
}

/// Removes a complete message from the input. Returns `None` if more bytes are needed.
pub fn next_frame(input: &mut Vec<u8>, bytes_max: usize) -> Result<Option<Vec<u8>>, Malformed> {
    let Some(length) = input.first_chunk() else {
        return Ok(None);
    };
    let length = usize::try_from(i32::from_be_bytes(*length));
    let length = length.ok().filter(|length| *length <= bytes_max);
    let length = length.ok_or(Malformed("a message exceeds ZooKeeper's maximum size"))?;
    if input.len() < 4 + length {
        return Ok(None);
    }
    let frame = input[4..4 + length].to_vec();
    input.drain(..4 + length);
    Ok(Some(frame))
}
