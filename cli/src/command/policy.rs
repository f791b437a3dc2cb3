pub(super) async fn run(
    _: &shoal_client::Client,
    _: &shoal_flags::args::policy::Policy,
) -> Result<(), crate::failure::Failure> {
    todo!()
}
