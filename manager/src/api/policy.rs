pub(super) async fn set(
    _: &crate::Manager,
    _: super::caller::Caller,
    _: shoal_proto::pb::UpdateNetworkRequest,
) -> Result<shoal_proto::pb::UpdateNetworkReply, super::status::Refusal> {
    todo!()
}
pub(super) async fn suggest(
    _: &crate::Manager,
    _: super::caller::Caller,
    _: shoal_proto::pb::SuggestPolicyRequest,
) -> Result<shoal_proto::pb::SuggestPolicyReply, super::status::Refusal> {
    todo!()
}
