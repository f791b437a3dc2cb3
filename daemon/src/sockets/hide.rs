//! Removes fields that may hold passwords from the answers to a container with read-only access. Such containers often
//! face the internet.

use axum::{
    body::{Body, HttpBody as _, to_bytes},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use serde_json::Value;
use shoal_common::health::CHECK_FAILED;

/// Removes the sensitive fields from a response. It filters JSON instead of types, so that future routes and fields are covered
/// too. Streams have no such fields.
pub(super) async fn contents(response: Response) -> Response {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if !is_json || response.body().size_hint().exact().is_none_or(|bytes| bytes == 0) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let read = to_bytes(body, usize::MAX).await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let Some(mut value) = read else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    hide(&mut value);
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, Body::from(value.to_string()))
}

/// The message of an unhealthy task ends with the output of its check.
fn cut_output_of_check(message: &mut String) {
    if let Some(at) = message.find(CHECK_FAILED) {
        message.truncate(at + CHECK_FAILED.len());
    }
}

fn hide(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), value) {
                    ("Env", Value::Array(variables)) => variables.clear(),
                    // What a health check prints often repeats its variables.
                    ("Output", Value::String(output)) => output.clear(),
                    ("Err" | "Error" | "Message", Value::String(text)) => cut_output_of_check(text),
                    // The options of mount(8).
                    ("Options", Value::Object(options)) => drop(options.remove("o")),
                    (_, value) => hide(value),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn environments_and_mount_options_go_at_any_depth_and_labels_stay() {
        let mut value =
            json!([{"Spec": {"Env": ["A=b"], "Labels": {"Env": "prod"}}, "Options": {"o": "pass=b", "type": "cifs"}}]);
        hide(&mut value);
        assert_eq!(value, json!([{"Spec": {"Env": [], "Labels": {"Env": "prod"}}, "Options": {"type": "cifs"}}]));
    }

    #[test]
    fn the_output_of_a_health_check_goes() {
        let mut value = json!({"Err": format!("{CHECK_FAILED} 3 times: db://a:b"), "Log": [{"Output": "db://a:b"}]});
        hide(&mut value);
        assert_eq!(value, json!({"Err": CHECK_FAILED, "Log": [{"Output": ""}]}));
    }
}
