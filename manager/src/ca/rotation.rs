//! Begins a rotation of the CA. The leader takes the further steps.

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use shoal_common::trust::Certificate;
use shoal_rt::{JoinToken, clock, tls::successor_name, token::CaDigest};
use shoal_state::{CaSecrets, CaStep, Cluster};

use super::{CA_LIFE, Ca, Error, der, generate, life, name};

/// Creates the next CA, and has the current one sign a certificate that names it.
pub(crate) fn begin(cluster: &Cluster) -> Result<CaStep, Error> {
    let (present, next) = (Ca::from_settings(&cluster.settings)?, generate(&cluster.settings.id)?);
    let next_der = der(&next.certificate_pem)?;
    let mut params = CertificateParams::new([successor_name(CaDigest::of(&next_der))])?;
    params.distinguished_name = name(&[(DnType::CommonName, "successor")]);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    (params.not_before, params.not_after) = life(clock::now(), CA_LIFE);
    // Only the name in this certificate matters, so its key is thrown away.
    let succession = params.signed_by(&KeyPair::generate()?, &present.issuer)?;
    Ok(CaStep::Begin {
        after: cluster.trust.step,
        present: Certificate(present.certificate_der),
        next: Certificate(next_der),
        succession: Certificate(succession.der().to_vec()),
        secrets: Box::new(CaSecrets {
            certificate_pem: next.certificate_pem,
            key_pem: next.key_pem,
            worker_join_secret: JoinToken::new_secret(),
            manager_join_secret: JoinToken::new_secret(),
        }),
    })
}
