//! The names and dates in a certificate (X.509, RFC 5280), and which of them a realm uses. Nothing here
//! verifies it.

use base::labels;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use x509_parser::asn1_rs::Tag;
use x509_parser::nom::Parser;
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::prelude::{
    ASN1Time, FromDer, GeneralName, SubjectAlternativeName, X509Certificate, X509CertificateParser, X509Name,
};

/// Most names of one certificate.
const NAMES_MAX: usize = 64;

/// How clients with a certificate log in to a realm that does not store their user.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificates {
    pub groups: Vec<String>,
    pub name_from: NameField,
    /// The common name of the authority that must have signed them; empty: any that the listener trusts.
    pub issuer: String,
    /// An MQTT client that logs in with a certificate must use its name as the client id.
    pub bind_client_id: bool,
}

labels! {
    /// The common name of the subject, or a kind of its alternative names.
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NameField {
        #[default]
        CommonName = "common_name",
        Dns = "dns",
        Email = "email",
        Uri = "uri",
    }
}

/// The first name of this kind.
pub fn name(certificate: &[u8], field: NameField) -> Option<String> {
    find_names(certificate)?.into_iter().find(|(kind, _)| *kind == field).map(|(_, name)| name)
}

/// The common name of the authority that has signed it.
pub fn issuer(certificate: &[u8]) -> Option<String> {
    let certificate = parse(certificate)?;
    common_names(certificate.issuer()).into_iter().next()
}

/// The common name of the subject, then its alternative names that are text. Nothing if it is no certificate.
pub fn names(certificate: &[u8]) -> Vec<String> {
    find_names(certificate).unwrap_or_default().into_iter().map(|(_, name)| name).collect()
}

/// When a certificate is valid, in milliseconds since 1970-01-01 UTC. Earlier dates count as 0.
pub fn validity(certificate: &[u8]) -> Option<RangeInclusive<u64>> {
    let dates = parse(certificate)?.tbs_certificate.validity;
    let unix_ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000;
    Some(unix_ms(dates.not_before)..=unix_ms(dates.not_after))
}

/// Leaves the values of extensions unread, since only one is needed.
fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()?.1)
}

fn common_names(of: &X509Name<'_>) -> Vec<String> {
    of.iter_common_name().filter_map(|name| text(name.attr_value().tag(), name.as_slice())).collect()
}

/// Decodes a string by its type. The bytes of a wide string can spell another name in UTF-8.
fn text(tag: Tag, bytes: &[u8]) -> Option<String> {
    let width = match tag {
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return str::from_utf8(bytes).ok().map(str::to_owned),
    };
    let code = |unit: &[u8]| unit.iter().fold(0, |code, byte| code << 8 | u32::from(*byte));
    bytes.chunks(width).map(|unit| char::from_u32(code(unit)).filter(|_| unit.len() == width)).collect()
}

fn find_names(der: &[u8]) -> Option<Vec<(NameField, String)>> {
    let certificate = parse(der)?;
    let common = common_names(certificate.subject()).into_iter();
    let mut names: Vec<_> = common.map(|name| (NameField::CommonName, name)).collect();
    for extension in certificate.iter_extensions().filter(|it| it.oid == OID_X509_EXT_SUBJECT_ALT_NAME) {
        for name in SubjectAlternativeName::from_der(extension.value).ok()?.1.general_names {
            let (field, text) = match name {
                GeneralName::DNSName(text) => (NameField::Dns, text),
                GeneralName::RFC822Name(text) => (NameField::Email, text),
                GeneralName::URI(text) => (NameField::Uri, text),
                _ => continue,
            };
            names.push((field, text.to_owned()));
        }
    }
    Some(names.into_iter().filter(|(_, name)| !name.is_empty()).take(NAMES_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEQUENCE: u8 = 0x30;
    const SET: u8 = 0x31;
    const OBJECT_ID: u8 = 0x06;
    const OCTET_STRING: u8 = 0x04;
    const UTF8_STRING: u8 = 0x0c;
    const UNIVERSAL_STRING: u8 = 0x1c;
    const BMP_STRING: u8 = 0x1e;
    const VERSION: u8 = 0xa0;
    const EXTENSIONS: u8 = 0xa3;
    const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
    const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];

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
        certificate_of(UTF8_STRING, b"joe")
    }

    /// Breaks RFC 5280 as real ones do: a long serial number, a date before 1970, an unreadable extension.
    fn certificate_of(tag: u8, common_name: &[u8]) -> Vec<u8> {
        let name = |id: &[u8], tag: u8, name: &[u8]| {
            der(SET, &[&der(SEQUENCE, &[&der(OBJECT_ID, &[id]), &der(tag, &[name])])])
        };
        let organisation = name(&[0x55, 0x04, 0x0a], UTF8_STRING, b"Example Ltd");
        let subject = der(SEQUENCE, &[&organisation, &name(COMMON_NAME, tag, common_name)]);
        let issuer = der(SEQUENCE, &[&name(COMMON_NAME, UTF8_STRING, b"authority")]);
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
        let (ed25519, bits) =
            (der(SEQUENCE, &[&der(OBJECT_ID, &[&[0x2b, 0x65, 0x70]])]), der(3, &[&[0; 33]]));
        let fields = [
            der(VERSION, &[&[2, 1, 2]]),
            der(2, &[&[0x87; 24]]),
            ed25519.clone(),
            issuer,
            der(SEQUENCE, &[&der(0x17, &[b"691231230000Z"]), &der(0x18, &[b"21000301000000Z"])]),
            subject,
            der(SEQUENCE, &[&ed25519, &bits]),
            der(EXTENSIONS, &[&extensions]),
        ];
        der(SEQUENCE, &[&der(SEQUENCE, &fields.each_ref().map(Vec::as_slice)), &ed25519, &bits])
    }

    #[test]
    fn the_dates_are_found() {
        assert_eq!(validity(&certificate()), Some(0..=4_107_542_400_000));
    }

    #[test]
    fn the_subjects_names_are_found() {
        assert_eq!(names(&certificate()), ["joe", "joe.example.com"]);
    }

    #[test]
    fn a_wide_common_name_is_not_read_as_its_bytes() {
        let read = |tag: u8, name: &[u8]| names(&certificate_of(tag, name)).swap_remove(0);
        assert_eq!(read(BMP_STRING, b"operator"), "\u{6f70}\u{6572}\u{6174}\u{6f72}");
        assert_eq!(read(BMP_STRING, b"\0a\0n\0n"), "ann");
        assert_eq!(read(UNIVERSAL_STRING, b"\0\0\0a"), "a");
        for tag in [BMP_STRING, UNIVERSAL_STRING] {
            assert_eq!(read(tag, b"admin"), "joe.example.com", "it has no common name");
        }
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
