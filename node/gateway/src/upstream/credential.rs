//! What proves to an upstream who the gateway is, kept in step with the file or the command that it came from.

use super::aws::{self, AwsKeys};
use super::command::KeyCommand;
use super::secret::{Secret, read_text};
use crate::limits::{KEY_COMMAND_RETRY_AFTER, KEYS_REMEMBERED};
use crate::shared::lock;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue, Request};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Instant, SystemTime};
use weir_text::file_arg;

/// The contents of a credential at one time.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Keys {
    /// A key or a token, which is sent as it is.
    Api(Secret),
    /// Keys that sign each request.
    Aws(AwsKeys),
}

/// What a file holds.
pub(crate) enum Format {
    /// One key.
    Key,
    /// AWS's shared credentials, of which one profile signs for one region.
    Aws { profile: String, region: String },
}

impl Format {
    /// The error completes a sentence that begins with the file's name.
    pub(crate) fn parse(&self, text: &str) -> Result<Keys, String> {
        match self {
            Format::Key => Secret::parse(text).map(Keys::Api),
            Format::Aws { profile, region } => {
                AwsKeys::from_file(text, profile, region).map(Keys::Aws)
            }
        }
    }
}

/// The keys of one upstream, or the gateway's token for its cluster.
pub(crate) struct Credential {
    in_force: RwLock<Arc<InForce>>,
    /// `None` for a variable or a pipe, which cannot change.
    file: Option<Mutex<Followed>>,
    command: Option<Repeated>,
}

/// A command that is run again and again.
struct Repeated {
    command: KeyCommand,
    /// The upstream's host, for the log. The command's own words may have a secret.
    host: String,
    /// `None` while it runs.
    due_at: Mutex<Option<Instant>>,
    /// What has been said about it since it last succeeded.
    warned: Mutex<Option<String>>,
}

struct InForce {
    keys: Keys,
    /// A key as a header's value, alone and after `Bearer`. They are made once, since cloning one allocates nothing.
    headers: Option<[HeaderValue; 2]>,
    /// The present secrets, and then earlier ones: a call that is still running may get an error that quotes one.
    secrets: Arc<[Bytes]>,
}

struct Followed {
    path: PathBuf,
    format: Format,
    /// The text at the last reading.
    seen: Option<Secret>,
    /// What has been said about the file since it was last usable.
    warned: Option<String>,
}

impl Credential {
    pub(crate) fn new(keys: Keys) -> Credential {
        Credential {
            in_force: RwLock::new(Arc::new(InForce::new(keys, &[]))),
            file: None,
            command: None,
        }
    }

    /// Runs a command for the first keys, and lets [`Credential::refresh`] run it again. It blocks.
    pub(crate) fn of_command(command: KeyCommand, host: &str) -> Result<Credential, String> {
        let (keys, again_in) = command.run()?;
        let command = Some(Repeated {
            command,
            host: host.to_owned(),
            due_at: Mutex::new(Some(Instant::now() + again_in)),
            warned: Mutex::new(None),
        });
        Ok(Credential {
            command,
            ..Credential::new(keys)
        })
    }

    /// Lets [`Credential::refresh`] read the file again from which the keys came.
    pub(crate) fn following(self, path: PathBuf, format: Format) -> Credential {
        let file = (!file_arg::is_read_once(&path)).then(|| {
            Mutex::new(Followed {
                path,
                format,
                seen: None,
                warned: None,
            })
        });
        Credential { file, ..self }
    }

    fn in_force(&self) -> Arc<InForce> {
        let in_force = self.in_force.read();
        in_force.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The key in force; `None` for keys that sign.
    pub(crate) fn key(&self) -> Option<Secret> {
        let in_force = self.in_force();
        match &in_force.keys {
            Keys::Api(key) => Some(key.clone()),
            Keys::Aws(_) => None,
        }
    }

    pub(super) fn secrets(&self) -> Arc<[Bytes]> {
        self.in_force().secrets.clone()
    }

    /// Puts the key into `header`, or signs the request as of now. The request must be complete.
    pub(super) async fn authorize(
        &self,
        request: &mut Request<Bytes>,
        header: &HeaderName,
    ) -> Result<(), String> {
        let in_force = self.in_force();
        if let Keys::Aws(keys) = &in_force.keys {
            let digest = aws::digest(request.body().clone()).await?;
            return keys.sign(request, digest, SystemTime::now());
        }
        let [bare, bearer] = (in_force.headers.as_ref()).ok_or("the key fits no header")?;
        let value = if header == AUTHORIZATION {
            bearer
        } else {
            bare
        };
        request.headers_mut().insert(header, value.clone());
        Ok(())
    }

    /// Puts keys in force, and returns true if they are new.
    fn replace(&self, keys: Keys) -> bool {
        let old = self.in_force();
        let has_changed = keys != old.keys;
        if has_changed {
            let new = Arc::new(InForce::new(keys, &old.secrets));
            *(self.in_force.write()).unwrap_or_else(PoisonError::into_inner) = new;
        }
        has_changed
    }

    /// Notes that the upstream has refused the key in force, so that a command runs again soon.
    pub(super) fn note_refusal(&self) {
        if let Some(repeated) = &self.command
            && let Some(due_at) = &mut *lock(&repeated.due_at)
        {
            *due_at = (Instant::now() + KEY_COMMAND_RETRY_AFTER).min(*due_at);
        }
    }

    /// Starts the command if that is due. It gets a thread of its own, so that one which hangs delays no other key.
    fn start_command(self: &Arc<Self>, repeated: &Repeated) {
        let due_at = lock(&repeated.due_at).take_if(|it| *it <= Instant::now());
        let credential = self.clone();
        let run = move || credential.run_command();
        if due_at.is_some() && std::thread::Builder::new().spawn(run).is_err() {
            *lock(&repeated.due_at) = due_at;
        }
    }

    fn run_command(&self) {
        let Some(repeated) = &self.command else {
            return;
        };
        let (again_in, fault) = match repeated.command.run() {
            Ok((keys, again_in)) => {
                self.replace(keys);
                (again_in, None)
            }
            Err(why) => (KEY_COMMAND_RETRY_AFTER, Some(why)),
        };
        let (host, mut warned) = (&repeated.host, lock(&repeated.warned));
        match &fault {
            _ if fault == *warned => {}
            Some(why) => {
                tracing::warn!(host, "the last key stays in force, since key_command {why}")
            }
            None => tracing::info!(host, "key_command succeeds again"),
        }
        *warned = fault;
        *lock(&repeated.due_at) = Some(Instant::now() + again_in);
    }

    /// Starts the command, or reads the file again and puts its keys in force if they are whole. It returns a warning the
    /// first time that the file has a problem. It blocks.
    pub(crate) fn refresh(self: &Arc<Self>) -> Option<String> {
        if let Some(repeated) = &self.command {
            self.start_command(repeated);
        }
        let mut file = lock(self.file.as_ref()?);
        let name = file.path.display().to_string();
        match file.read(&self.in_force().keys) {
            Ok(None) => None,
            Ok(Some(keys)) => {
                let has_changed = self.replace(keys);
                if file.warned.take().is_some() || has_changed {
                    tracing::info!(file = name, "a key is reloaded");
                }
                None
            }
            Err(why) => {
                let warning = format!("the last key stays in force, since {name} {why}");
                let before = file.warned.replace(warning.clone());
                (before.as_ref() != Some(&warning)).then_some(warning)
            }
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

impl InForce {
    fn new(keys: Keys, earlier: &[Bytes]) -> InForce {
        let sensitive = |text: String| {
            let mut value = HeaderValue::try_from(text).ok()?;
            value.set_sensitive(true);
            Some(value)
        };
        let (headers, mut secrets) = match &keys {
            Keys::Api(key) => {
                let bare = sensitive(key.expose().to_owned());
                let bearer = sensitive(format!("Bearer {}", key.expose()));
                (bare.zip(bearer).map(Into::into), vec![key.to_bytes()])
            }
            Keys::Aws(keys) => (None, keys.secrets()),
        };
        let most = secrets.len() * KEYS_REMEMBERED;
        for secret in earlier {
            if secrets.len() < most && !secrets.contains(secret) {
                secrets.push(secret.clone());
            }
        }
        InForce {
            keys,
            headers,
            secrets: secrets.into(),
        }
    }
}

impl Followed {
    /// The file's keys; `None` if it may be in the middle of being written.
    fn read(&mut self, present: &Keys) -> Result<Option<Keys>, String> {
        let before = self.seen.take();
        // Opening a FIFO would wait for its writer.
        if file_arg::is_read_once(&self.path) {
            return Err("is no regular file any more".to_owned());
        }
        let text = self.seen.insert(read_text(&self.path)?);
        let keys = self.format.parse(text.expose())?;
        if text.expose().ends_with('\n') || keys == *present {
            return Ok(Some(keys));
        }
        if let (Keys::Api(new), Keys::Api(old)) = (&keys, present) {
            let (new, old) = (new.expose(), old.expose());
            let is_cut_token = new.starts_with("eyJ") && new.split('.').count() < 3;
            if old.starts_with(new) || is_cut_token {
                return Err("holds only the start of a key; write all of it".to_owned());
            }
        }
        // Without the end of a line, only time tells that the writer has finished.
        Ok((before.as_ref() == Some(text)).then_some(keys))
    }
}
