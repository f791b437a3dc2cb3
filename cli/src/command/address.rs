pub(super) async fn run(
    _: &shoal_client::Client,
    _: &shoal_flags::args::address::Address,
) -> Result<(), crate::failure::Failure> {
    todo!()
}
