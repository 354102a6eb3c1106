//! The names and dates in a certificate (X.509, RFC 5280). Nothing here verifies it.

use base::time::rfc_3339;
use std::ops::RangeInclusive;

/// Most names of one certificate.
const NAMES_MAX: usize = 64;

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The tags of `[0]` (version), `[3]` (extensions) and, in a list of alternative names, of texts: e-mail
/// address, DNS name and URI.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const TEXT_NAMES: [u8; 3] = [0x81, 0x82, 0x86];
/// 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];

/// The common name of the subject, then its alternative names that are text. Nothing if it is no certificate.
pub fn names(certificate: &[u8]) -> Vec<String> {
    find(certificate).unwrap_or_default()
}

/// When a certificate is valid, in milliseconds since 1970-01-01 UTC. Earlier dates count as 0.
pub fn validity(certificate: &[u8]) -> Option<RangeInclusive<u64>> {
    let (mut dates, _) = inner(fields_from_validity(certificate)?, SEQUENCE)?;
    Some(take_time(&mut dates)?..=take_time(&mut dates)?)
}

/// RFC 5280, 4.1.2.5: `YYMMDDHHMMSSZ` for the years 1950 to 2049, else `YYYYMMDDHHMMSSZ`.
fn take_time(bytes: &mut &[u8]) -> Option<u64> {
    let (century, rest) = match element(bytes)? {
        (UTC_TIME, text) => (if *text.first()? < b'5' { b"20" } else { b"19" }, text),
        (GENERALIZED_TIME, text) => text.split_first_chunk()?,
        _ => return None,
    };
    let mut text = century.to_vec();
    for (digits, separator) in rest.chunks(2).zip(b"--T::Z") {
        text.extend(digits);
        text.push(*separator);
    }
    let (unix_ms, _) = rfc_3339(std::str::from_utf8(&text).ok()?)?;
    Some(unix_ms.try_into().unwrap_or(0))
}

fn fields_from_validity(certificate: &[u8]) -> Option<&[u8]> {
    let (mut certificate, _) = inner(certificate, SEQUENCE)?;
    let mut fields = take(&mut certificate, SEQUENCE)?;
    if fields.first() == Some(&VERSION) {
        take(&mut fields, VERSION)?;
    }
    // Serial number, algorithm, issuer.
    for _ in 0..3 {
        element(&mut fields)?;
    }
    Some(fields)
}

fn find(certificate: &[u8]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut add = |bytes: &[u8]| {
        let name = std::str::from_utf8(bytes).ok().filter(|name| !name.is_empty());
        names.extend(name.filter(|_| names.len() < NAMES_MAX).map(str::to_owned));
    };
    let mut fields = fields_from_validity(certificate)?;
    element(&mut fields)?;
    let mut subject = take(&mut fields, SEQUENCE)?;
    while !subject.is_empty() {
        let mut set = take(&mut subject, SET)?;
        while !set.is_empty() {
            let mut attribute = take(&mut set, SEQUENCE)?;
            if take(&mut attribute, OBJECT_ID)? == COMMON_NAME {
                add(element(&mut attribute)?.1);
            }
        }
    }
    while !fields.is_empty() {
        let (tag, content) = element(&mut fields)?;
        if tag != EXTENSIONS {
            continue;
        }
        let (mut extensions, _) = inner(content, SEQUENCE)?;
        while !extensions.is_empty() {
            let mut extension = take(&mut extensions, SEQUENCE)?;
            if take(&mut extension, OBJECT_ID)? != ALTERNATIVE_NAMES {
                continue;
            }
            let mut value = element(&mut extension)?;
            // Whether the extension is critical may stand before it.
            while value.0 != OCTET_STRING {
                value = element(&mut extension)?;
            }
            let (mut all, _) = inner(value.1, SEQUENCE)?;
            while !all.is_empty() {
                let (tag, name) = element(&mut all)?;
                if TEXT_NAMES.contains(&tag) {
                    add(name);
                }
            }
        }
    }
    Some(names)
}

/// The content of the element at the beginning, and what follows it.
fn inner(mut bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let content = take(&mut bytes, tag)?;
    Some((content, bytes))
}

fn take<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    element(bytes).filter(|(found, _)| *found == tag).map(|(_, content)| content)
}

/// Takes an element (X.690, 8.1) off the beginning: its tag and content.
fn element<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[tag, first], mut rest) = bytes.split_first_chunk::<2>()?;
    let length = if first < 0x80 {
        usize::from(first)
    } else {
        let (digits, after) =
            rest.split_at_checked(usize::from(first & 0x7f)).filter(|(d, _)| d.len() <= 3)?;
        rest = after;
        digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit))
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some((tag, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = content.len() as u16;
        let header = if length < 0x80 {
            vec![tag, length as u8]
        } else {
            let [high, low] = length.to_be_bytes();
            vec![tag, 0x82, high, low]
        };
        [header, content].concat()
    }

    fn certificate() -> Vec<u8> {
        let name = |id: &[u8], name: &str| {
            der(SET, &[&der(SEQUENCE, &[&der(OBJECT_ID, &[id]), &der(0x0c, &[name.as_bytes()])])])
        };
        let subject = der(SEQUENCE, &[&name(&[0x55, 0x04, 0x0a], "Example Ltd"), &name(COMMON_NAME, "joe")]);
        let issuer = der(SEQUENCE, &[&name(COMMON_NAME, "authority")]);
        let alternatives =
            der(SEQUENCE, &[&der(0x82, &[b"joe.example.com"]), &der(0x87, &[&[127, 0, 0, 1]])]);
        let extension = |id: &[u8], value: &[u8]| {
            let critical = [1, 1, 0xff];
            der(SEQUENCE, &[&der(OBJECT_ID, &[id]), &critical, &der(OCTET_STRING, &[value])])
        };
        let extensions = der(
            SEQUENCE,
            &[&extension(&[0x55, 0x1d, 0x0f], &[0; 300]), &extension(ALTERNATIVE_NAMES, &alternatives)],
        );
        let fields = [
            der(VERSION, &[&[2, 1, 2]]),
            der(2, &[&[7]]),
            der(SEQUENCE, &[]),
            issuer,
            der(SEQUENCE, &[]),
            subject,
            der(SEQUENCE, &[]),
            der(EXTENSIONS, &[&extensions]),
        ];
        der(SEQUENCE, &[&der(SEQUENCE, &fields.each_ref().map(Vec::as_slice)), &der(SEQUENCE, &[])])
    }

    #[test]
    fn the_subjects_names_are_found() {
        assert_eq!(names(&certificate()), ["joe", "joe.example.com"]);
    }

    #[test]
    fn what_is_no_certificate_has_no_names() {
        let whole = certificate();
        for cut in 0..whole.len() {
            assert!(names(&whole[..cut]).is_empty(), "{cut}");
        }
        for at in 0..whole.len() {
            for byte in [0, 0x80, 0xff] {
                let mut changed = whole.clone();
                changed[at] = byte;
                names(&changed);
            }
        }
    }
}
