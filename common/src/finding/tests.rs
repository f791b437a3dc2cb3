use super::*;

#[test]
fn every_code_is_parsed_in_any_case() {
    for code in Code::ALL {
        assert_eq!(code.as_str().to_lowercase().parse(), Ok(*code));
    }
    assert_eq!("E-LOG-MISSING".parse(), Ok(Code::LogMissing));
}

#[test]
fn a_remedy_names_the_host_and_the_service_that_are_known() {
    assert_eq!(Code::Locked.remedy_for("m1", ""), "run 'shoal unlock' on m1");
    assert_eq!(Code::Paused.remedy_for("m1", "GHOST"), "shoal unpause GHOST");
    assert_eq!(Code::Paused.remedy_for("", ""), Code::Paused.remedy());
}
