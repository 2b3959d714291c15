//! Keys of RSA and Elgamal, which encrypt the key of a message.
//!
//! The time of a power or an inverse depends only on the lengths of its numbers. The check of the padding does not take constant time.

use crypto_bigint::BoxedUint;
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use sha1::{Digest, Sha1};
use shardforge_base::error::SqlError;
use shardforge_base::rng::SecretRng;
use shardforge_base::work;

use super::cipher::{PgpCipher, random};
use super::packet::{PacketInput, corrupt, failure, number_of, packet, packets, tag};

const ELGAMAL: u8 = 16;
const MODULUS_BITS_MIN: u32 = 512;

/// The subkey for encryption.
pub(super) struct PgpKey {
    id: Vec<u8>,
    algorithm: u8,
    modulus: BoxedMontyParams,
    /// For RSA the exponent, and for Elgamal the generator and its power.
    public: Vec<BoxedUint>,
    /// The rest of its packet. It is empty in a public key.
    secret: Vec<u8>,
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().fold(0u16, |sum, byte| sum.wrapping_add(u16::from(*byte))).to_be_bytes().into()
}

/// Returns the length of a public number in bits, followed by its bytes.
fn encoded(number: &BoxedUint) -> Vec<u8> {
    [&(number.bit_width() as u16).to_be_bytes()[..], &number.to_be_bytes_trimmed_vartime()].concat()
}

/// Returns some bytes without the checksum at their end, or `None` if that is wrong.
pub(super) fn verified(bytes: &[u8], is_digest: bool) -> Option<&[u8]> {
    let (data, sum) = bytes.split_at(bytes.len().checked_sub(if is_digest { 20 } else { 2 })?);
    (sum == if is_digest { Sha1::digest(data).to_vec() } else { checksum(data) }).then_some(data)
}

/// Returns the id of a key, or of the key that a message needs. Returns `None` if it needs a password.
pub(crate) fn key_id(bytes: &[u8]) -> Result<Option<Vec<u8>>, SqlError> {
    match packets(bytes)?.first() {
        Some((tag::PASSWORD_SESSION, _)) => Ok(None),
        Some((tag::KEY_SESSION, body)) => Ok(Some(body.get(1..9).ok_or_else(corrupt)?.to_vec())),
        _ => Ok(Some(PgpKey::read(bytes)?.id)),
    }
}

impl PgpKey {
    pub(super) fn read(bytes: &[u8]) -> Result<Self, SqlError> {
        let mut has_main = false;
        let mut found = Vec::new();
        for (kind, body) in packets(bytes)? {
            match kind {
                tag::SECRET_KEY | tag::PUBLIC_KEY if std::mem::replace(&mut has_main, true) => {
                    return Err(failure("Several keys given - pgcrypto does not handle keyring"));
                }
                tag::SECRET_SUBKEY | tag::PUBLIC_SUBKEY => found.extend(Self::subkey(&body)?),
                _ => {} // such as a name or a signature
            }
        }
        let key = found.pop().ok_or_else(|| failure("No encryption key found"))?;
        if found.is_empty() { Ok(key) } else { Err(failure("Several subkeys not supported")) }
    }

    /// Returns `None` for a key that can only sign.
    fn subkey(body: &[u8]) -> Result<Option<Self>, SqlError> {
        let mut input = PacketInput(body);
        let (algorithm, count) = match *input.take(6)? {
            [4, .., code @ (1 | 2)] => (code, 1),
            [4, .., ELGAMAL] => (ELGAMAL, 2),
            [4, .., 3 | 17] => return Ok(None),
            [4, ..] => return Err(failure("Unknown public-key encryption algorithm")),
            _ => return Err(failure("Only V4 key packets are supported")),
        };
        let modulus = input.number()?;
        let public = (0..count).map(|_| input.number()).collect::<Result<Vec<_>, _>>()?;
        let modulus = modulus
            .into_odd()
            .into_option()
            .filter(|modulus| MODULUS_BITS_MIN <= modulus.bit_width())
            .map(BoxedMontyParams::new_vartime)
            .ok_or_else(|| failure("Corrupt key packet"))?;
        let len = body.len() - input.0.len();
        let digest =
            Sha1::digest([&[0x99][..], &(len as u16).to_be_bytes(), &body[..len]].concat());
        Ok(Some(Self {
            id: digest[12..].to_vec(),
            algorithm,
            modulus,
            public,
            secret: input.0.to_vec(),
        }))
    }

    /// Returns a number modulo the key's modulus.
    fn residue(&self, number: &BoxedUint) -> BoxedMontyForm {
        BoxedMontyForm::new(number.rem(self.modulus.modulus().as_nz_ref()), &self.modulus)
    }

    fn power(&self, base: &BoxedUint, exponent: &BoxedUint) -> BoxedMontyForm {
        let words = u64::from(self.modulus.bits_precision() / 64);
        work::charge(words.pow(2) * u64::from(exponent.bits_precision()) / 32);
        self.residue(base).pow(exponent)
    }

    /// Returns the packet with the encrypted key of a message. Its padding is that of PKCS #1, version 1.5.
    pub(super) fn seal(
        &self,
        cipher: &PgpCipher,
        rng: &mut SecretRng,
    ) -> Result<Vec<u8>, SqlError> {
        if !self.secret.is_empty() {
            return Err(failure("Refusing to encrypt with secret key"));
        }
        let len = self.modulus.modulus().bit_width().div_ceil(8) as usize;
        let padding =
            (cipher.key.len() + 6..len).map(|_| (1 + rng.next_u64() % 255) as u8).collect();
        let padded = [vec![2], padding, vec![0], cipher.to_bytes(), checksum(&cipher.key)];
        let plain = number_of(&padded.concat());
        let numbers = if let [generator, power] = &self.public[..] {
            let once = number_of(&random(len - 1, rng));
            [self.power(generator, &once), self.power(power, &once) * self.residue(&plain)]
                .map(|residue| encoded(&residue.retrieve()))
                .concat()
        } else {
            encoded(&self.power(&plain, &self.public[0]).retrieve())
        };
        Ok(packet(tag::KEY_SESSION, &[&[3], &self.id, &[self.algorithm], &numbers]))
    }

    /// Returns the cipher in the body of such a packet.
    pub(super) fn open(&self, body: &[u8], password: Option<&[u8]>) -> Result<PgpCipher, SqlError> {
        let exponent = self.exponent(password)?;
        let mut input = PacketInput(body);
        let head = input.take(10)?;
        if head[0] != 3
            || head[1..9] != self.id && head[1..9] != [0; 8]
            || (head[9] == ELGAMAL) != (self.algorithm == ELGAMAL)
        {
            return Err(failure("Wrong key"));
        }
        let power = self.power(&input.number()?, &exponent);
        let plain = if self.algorithm == ELGAMAL {
            self.residue(&input.number()?) * power.invert().into_option().ok_or_else(corrupt)?
        } else {
            power
        };
        // All failures from here on have one message, which reveals nothing about the padding.
        let padded = plain.retrieve().to_be_bytes_trimmed_vartime();
        let end = padded.iter().position(|byte| *byte == 0).filter(|at| 8 < *at && padded[0] == 2);
        let (code, key) = end.and_then(|at| padded[at + 1..].split_first()).ok_or_else(corrupt)?;
        let key = verified(key, false).ok_or_else(corrupt)?;
        PgpCipher::new(*code, |_| key.to_vec())
    }

    /// Returns the secret exponent.
    fn exponent(&self, password: Option<&[u8]>) -> Result<BoxedUint, SqlError> {
        let mut input = PacketInput(&self.secret);
        let usage = input.byte().map_err(|_| failure("Cannot decrypt with public key"))?;
        let plain = match (usage, password) {
            (0, _) => input.0.to_vec(),
            (254 | 255, None) => return Err(failure("Need password for secret key")),
            (254 | 255, Some(password)) => {
                let cipher = PgpCipher::derived(&mut input, password)?;
                cipher.convert(input.take(cipher.block_len)?, input.0, false)?
            }
            _ => return Err(failure("Corrupt key packet")),
        };
        PacketInput(verified(&plain, usage == 254).ok_or_else(corrupt)?).number()
    }
}
