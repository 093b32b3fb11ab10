//! Runs an upstream's `key_command`, and reads the key that it prints.
//!
//! An error here completes a sentence that begins with the command's name. It never has anything that the command has printed.

use super::aws::AwsKeys;
use super::credential::Keys;
use super::secret::Secret;
use crate::limits::{
    KEY_COMMAND_EVERY, KEY_COMMAND_EVERY_MAX, KEY_COMMAND_WITHIN, KEY_FILE_BYTES_MAX, UPKEEP_EVERY,
};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The fields of AWS's `credential_process`.
const AWS_FIELDS: [&str; 3] = ["AccessKeyId", "SecretAccessKey", "SessionToken"];
/// Where OAuth and Azure's tool have a token.
const TOKEN_FIELDS: [&str; 3] = ["access_token", "accessToken", "token"];

/// A program that prints a short-lived key.
pub(crate) struct KeyCommand {
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
    /// Where it runs.
    pub(crate) dir: PathBuf,
    /// Set if it prints credentials of AWS, which sign for this region.
    pub(crate) region: Option<String>,
}

impl KeyCommand {
    /// The keys, and the time after which to run it again. It blocks for up to [`KEY_COMMAND_WITHIN`].
    pub(crate) fn run(&self) -> Result<(Keys, Duration), String> {
        let (status, output) = self.output()?;
        if !status.success() {
            return Err(format!(
                "has ended with {status}; run it by hand as the gateway's user to see why"
            ));
        }
        let text = String::from_utf8(output).map_err(|_| "has printed no text".to_owned())?;
        read(&text, self.region.as_deref(), SystemTime::now())
    }

    fn output(&self) -> Result<(ExitStatus, Vec<u8>), String> {
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .current_dir(&self.dir)
            .process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let cannot_run = |error: io::Error| {
            format!("cannot be run: {error}; check its first word, and the gateway's PATH")
        };
        let mut child = command.spawn().map_err(cannot_run)?;
        let (group, (tell, told)) = (Pid::from_child(&child), sync_channel(1));
        let wait = move || {
            let mut output = Vec::new();
            if let Some(stdout) = child.stdout.take() {
                let _maybe_cut = stdout
                    .take(KEY_FILE_BYTES_MAX as u64)
                    .read_to_end(&mut output);
            }
            drop(tell.send(child.wait().map(|status| (status, output))));
        };
        let waiting = std::thread::Builder::new()
            .name("key-command".to_owned())
            .spawn(wait);
        match waiting
            .ok()
            .and_then(|_| told.recv_timeout(KEY_COMMAND_WITHIN).ok())
        {
            Some(ended) => ended.map_err(cannot_run),
            None => {
                let _maybe_gone = kill_process_group(group, Signal::KILL);
                Err(format!(
                    "has not ended within {KEY_COMMAND_WITHIN:?}; make sure that it asks for no input"
                ))
            }
        }
    }
}

/// Reads a plain key, or JSON that may say when the key expires.
fn read(text: &str, region: Option<&str>, now: SystemTime) -> Result<(Keys, Duration), String> {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let field = |name: &str| json.get(name)?.as_str();
    let keys = match region {
        Some(region) => AwsKeys::new(AWS_FIELDS, AWS_FIELDS.map(field), region).map(Keys::Aws),
        None => {
            Secret::parse(TOKEN_FIELDS.into_iter().find_map(field).unwrap_or(text)).map(Keys::Api)
        }
    };
    let seconds = |name: &str| {
        json.get(name)?
            .as_u64()
            .or_else(|| field(name)?.parse().ok())
    };
    let stated = field("Expiration").and_then(|it| OffsetDateTime::parse(it, &Rfc3339).ok());
    let ends_at = seconds("expires_on").or_else(|| u64::try_from(stated?.unix_timestamp()).ok());
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let life = seconds("expires_in").or(ends_at.map(|it| it.saturating_sub(now)));
    let half =
        life.map(|it| Duration::from_secs(it / 2).clamp(UPKEEP_EVERY, KEY_COMMAND_EVERY_MAX));
    Ok((
        keys.map_err(|why| format!("has printed something that {why}"))?,
        half.unwrap_or(KEY_COMMAND_EVERY),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_again_when_half_of_its_keys_life_is_over() {
        let aws = r#"{"Version":1,"AccessKeyId":"ASIA1","SecretAccessKey":"hush","SessionToken":"t","Expiration":"1970-01-01T00:20:00Z"}"#;
        #[rustfmt::skip]
        let rows = [
            ("hush\n", None, Ok(60)),
            (r#"{"access_token":"hush","expires_in":10}"#, None, Ok(5)),
            (r#"{"accessToken":"hush","expires_on":"1100"}"#, None, Ok(50)),
            (r#"{"accessToken":"hush","expires_on":5}"#, None, Ok(1)),
            (r#"{"token":"hush","expires_in":86400}"#, None, Ok(900)),
            (aws, Some("eu-west-1"), Ok(100)),
            (aws, None, Err("holds JSON")),
            ("hush", Some("eu-west-1"), Err("lacks AccessKeyId")),
            ("Log in first.\nhush", None, Err("several lines")),
        ];
        for (text, region, expected) in rows {
            match read(text, region, UNIX_EPOCH + Duration::from_secs(1_000)) {
                Ok((_, again_in)) => assert_eq!(Ok(again_in.as_secs()), expected, "{text}"),
                Err(why) => assert!(
                    why.contains(expected.unwrap_err()) && !why.contains("hush"),
                    "{why}"
                ),
            }
        }
    }
}
