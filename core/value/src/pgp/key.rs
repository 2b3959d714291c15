//! Keys of RSA and Elgamal, which encrypt the key of a message.
//!
//! The time of their arithmetic depends on the numbers. So a number from a message gets a random factor before it is raised to the
//! secret exponent (Kocher, "Timing Attacks on Implementations of Diffie-Hellman, RSA, DSS, and Other Systems", 1996, section 10).

use num_bigint::BigUint;
use sha1::{Digest, Sha1};
use shardforge_base::error::SqlError;
use shardforge_base::rng::SecretRng;
use shardforge_base::work;

use super::cipher::{PgpCipher, random};
use super::packet::{PacketInput, corrupt, failure, packet, packets, tag};

const ELGAMAL: u8 = 16;
/// Length of the random exponent that blinds a message of Elgamal.
const BLINDING_BYTES: usize = 32;

/// The subkey for encryption.
pub(super) struct PgpKey {
    id: Vec<u8>,
    algorithm: u8,
    /// The modulus. For RSA the exponent follows, and for Elgamal the generator and its power.
    public: Vec<BigUint>,
    /// The rest of its packet. It is empty in a public key.
    secret: Vec<u8>,
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().fold(0u16, |sum, byte| sum.wrapping_add(u16::from(*byte))).to_be_bytes().into()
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
        let (mut has_main, mut found) = (false, Vec::new());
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
            [4, .., own @ (1 | 2)] => (own, 2),
            [4, .., ELGAMAL] => (ELGAMAL, 3),
            [4, .., 3 | 17] => return Ok(None),
            [4, ..] => return Err(failure("Unknown public-key encryption algorithm")),
            _ => return Err(failure("Only V4 key packets are supported")),
        };
        let public = (0..count).map(|_| input.number()).collect::<Result<Vec<_>, _>>()?;
        if public[0].bits() < 512 || !public[0].bit(0) {
            return Err(failure("Corrupt key packet"));
        }
        let len = body.len() - input.0.len();
        let digest =
            Sha1::digest([&[0x99][..], &(len as u16).to_be_bytes(), &body[..len]].concat());
        Ok(Some(Self { id: digest[12..].to_vec(), algorithm, public, secret: input.0.to_vec() }))
    }

    fn power(&self, base: &BigUint, exponent: &BigUint) -> BigUint {
        work::charge((self.public[0].bits() / 64).pow(2) * exponent.bits() / 32);
        base.modpow(exponent, &self.public[0])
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
        let (modulus, len) = (&self.public[0], self.public[0].bits().div_ceil(8) as usize);
        let padding =
            (cipher.key.len() + 6..len).map(|_| (1 + rng.next_u64() % 255) as u8).collect();
        let padded = [vec![2], padding, vec![0], cipher.to_bytes(), checksum(&cipher.key)];
        let plain = BigUint::from_bytes_be(&padded.concat());
        let encoded =
            |own: BigUint| [(own.bits() as u16).to_be_bytes().to_vec(), own.to_bytes_be()].concat();
        let numbers = if let [_, generator, power] = &self.public[..] {
            let once = BigUint::from_bytes_be(&random(len - 1, rng));
            [self.power(generator, &once), self.power(power, &once) * plain % modulus]
                .map(encoded)
                .concat()
        } else {
            encoded(self.power(&plain, &self.public[1]))
        };
        Ok(packet(tag::KEY_SESSION, &[&[3], &self.id, &[self.algorithm], &numbers]))
    }

    /// Returns the cipher in the body of such a packet.
    pub(super) fn open(
        &self,
        body: &[u8],
        password: Option<&[u8]>,
        rng: &mut SecretRng,
    ) -> Result<PgpCipher, SqlError> {
        let (mut input, exponent) = (PacketInput(body), self.exponent(password)?);
        let (head, modulus) = (input.take(10)?, &self.public[0]);
        if head[0] != 3
            || head[1..9] != self.id && head[1..9] != [0; 8]
            || (head[9] == ELGAMAL) != (self.algorithm == ELGAMAL)
        {
            return Err(failure("Wrong key"));
        }
        let sealed = input.number()?;
        let blinded_power = |factor: BigUint| self.power(&(factor * &sealed % modulus), &exponent);
        let (dividend, divisor) = if let [_, generator, power] = &self.public[..] {
            let once = BigUint::from_bytes_be(&random(BLINDING_BYTES, rng));
            (
                self.power(power, &once) * input.number()?,
                blinded_power(self.power(generator, &once)),
            )
        } else {
            let once = BigUint::from_bytes_be(&random(modulus.bits() as usize / 8 - 1, rng));
            (blinded_power(self.power(&once, &self.public[1])), once)
        };
        let plain = divisor.modinv(modulus).ok_or_else(corrupt)? * dividend % modulus;
        // All failures from here on have one message, which reveals nothing about the padding.
        let padded = plain.to_bytes_be();
        let end = padded.iter().position(|byte| *byte == 0).filter(|at| 8 < *at && padded[0] == 2);
        let (code, key) = end.and_then(|at| padded[at + 1..].split_first()).ok_or_else(corrupt)?;
        let key = verified(key, false).ok_or_else(corrupt)?;
        PgpCipher::new(*code, |_| key.to_vec())
    }

    /// Returns the secret exponent.
    fn exponent(&self, password: Option<&[u8]>) -> Result<BigUint, SqlError> {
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
