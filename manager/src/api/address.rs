pub(super) async fn create(
    _: &crate::Manager,
    _: super::caller::Caller,
    _: shoal_proto::pb::CreateAddressRequest,
) -> Result<shoal_proto::pb::CreateAddressReply, super::status::Refusal> {
    todo!()
}
pub(super) async fn list(
    _: &crate::Manager,
    _: super::caller::Caller,
    _: shoal_proto::pb::ListAddressesRequest,
) -> Result<shoal_proto::pb::ListAddressesReply, super::status::Refusal> {
    todo!()
}
pub(super) async fn remove(
    _: &crate::Manager,
    _: super::caller::Caller,
    _: shoal_proto::pb::RemoveAddressRequest,
) -> Result<shoal_proto::pb::RemoveAddressReply, super::status::Refusal> {
    todo!()
}
