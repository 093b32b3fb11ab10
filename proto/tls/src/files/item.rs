//! What a file of keys or certificates can hold.

use crate::certificate::Certificate;
use rustls::pki_types::PrivateKeyDer;

/// One thing in a file.
pub(crate) enum Item {
    Certificate(Certificate),
    Key(PrivateKeyDer<'static>),
    Other(Kind),
}

/// What a file is read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Certificates,
    Key,
}

/// Defines [`Kind`]. Its messages are whole constants, because a client's `OptionsError` can carry no other text.
macro_rules! kinds {
    ($($kind:ident => $text:literal,)*) => {
        /// What stands in a file in place of what is wanted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Kind {
            $($kind,)*
        }

        impl Kind {
            /// A description of this kind of content, and what to do about it.
            pub(crate) fn text(self) -> &'static str {
                match self {
                    $(Kind::$kind => $text,)*
                }
            }

            /// Like `text`, but worded to follow "must be" in the error about a file that should hold what is `wanted`.
            pub(crate) fn in_place_of(self, wanted: Wanted) -> &'static str {
                match (self, wanted) {
                    $((Kind::$kind, Wanted::Certificates) => {
                        concat!("a PEM file of certificates, but holds ", $text)
                    }
                    (Kind::$kind, Wanted::Key) => {
                        concat!("a PEM file with an unencrypted private key, but holds ", $text)
                    })*
                }
            }
        }
    };
}

kinds! {
    Nothing => "nothing; check the command or secret that should have filled it",
    Text => "no line that begins with -----BEGIN; check that it is the right file",
    Certificate => "a certificate; check that the files are not swapped",
    Key => "a private key; check that the files are not swapped",
    Request => "a certificate request (CSR); use the certificate that the authority issues for it",
    PublicKey => "a bare public key; check that it is the right file",
    RevocationList => "a revocation list, which Weir does not check; \
        take the revoked names out of access control",
    EncryptedKey => "a key that is encrypted with a passphrase; decrypt it with `openssl pkey -in FILE -out NEW.key`",
    SshKey => "an OpenSSH key; convert a copy with `ssh-keygen -p -N '' -m PKCS8 -f COPY`",
    Pkcs7 => "a PKCS#7 bundle (.p7b); convert it with `openssl pkcs7 -print_certs -in FILE -out NEW.pem`, \
        adding `-inform DER` if it is binary",
    Pkcs12 => "a PKCS#12 archive (.p12, .pfx); convert it with `openssl pkcs12 -nodes -in FILE -out NEW.pem`, \
        which serves as both cert and key",
    JavaKeyStore => "a Java key store; export it as PKCS#12 with `keytool -importkeystore`, \
        and convert that with `openssl pkcs12 -nodes`",
    Distrusted => "a TRUSTED CERTIFICATE that is marked as rejected for some uses; \
        to trust it, convert it with `openssl x509 -in FILE -out NEW.pem`",
    Commented => "a block that is commented out; remove the block, or the # before it",
    Unknown => "a block that is neither a certificate nor a private key; remove it",
    Damaged => "a block that is cut off or damaged; copy it again, from its BEGIN line to its END line",
    Fragment => "encoded data without a BEGIN line; copy it again as PEM, from its BEGIN line to its END line",
}
