//! Converts the variants of uploaded images.

use crate::pb;
use shoal_common::{
    Invalid,
    upload::{Blob, Variant},
};

use super::field::message;

impl TryFrom<pb::Blob> for Blob {
    type Error = Invalid;

    fn try_from(pb::Blob { digest, bytes }: pb::Blob) -> Result<Self, Invalid> {
        Ok(Self { digest: digest.parse()?, bytes })
    }
}

impl From<&Blob> for pb::Blob {
    fn from(blob: &Blob) -> Self {
        Self { digest: blob.digest.to_string(), bytes: blob.bytes }
    }
}

impl TryFrom<pb::UploadVariant> for Variant {
    type Error = Invalid;

    fn try_from(pb::UploadVariant { platform, config, layers }: pb::UploadVariant) -> Result<Self, Invalid> {
        Ok(Self {
            platform: (!platform.is_empty()).then(|| platform.parse()).transpose()?,
            config: message("config", config)?,
            layers: layers.into_iter().map(Blob::try_from).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&Variant> for pb::UploadVariant {
    fn from(Variant { platform, config, layers }: &Variant) -> Self {
        Self {
            platform: platform.as_ref().map(ToString::to_string).unwrap_or_default(),
            config: Some(config.into()),
            layers: layers.iter().map(Into::into).collect(),
        }
    }
}
