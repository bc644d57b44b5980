//! Error responses to the CLI. A minimal member has no others.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::net::driven::Driven;
use crate::node::Shared;
use crate::node::services::Admin;
use bruit_proto::error::{Code, Error};
use bruit_proto::outbox::{Destination, Packet, ToolNews};
use bruit_proto::wire::cursor::Writer;
use bruit_proto::wire::encryption::HEADER;
use bruit_proto::wire::frame::Frame;
use bruit_proto::wire::tools::{Item, Tool};

/// The admin service of a minimal member.
pub(crate) struct NoAdmin;

impl Admin for NoAdmin {
    fn on_tool_input(&self, node: &Arc<Shared>, input: Vec<ToolNews>) {
        for input in input {
            match input {
                ToolNews::Gone(run) => node.io().pins.remove_tool(run),
                ToolNews::Frame { from, is_member, body } => {
                    let Ok(Tool::Ask { id, .. }) = Tool::read(&body) else { continue };
                    if !is_member {
                        node.io().pins.add_tool(from);
                    }
                    let text = format!(
                        "{} is a minimal member, which answers no requests of the CLI: choose a full member",
                        node.name()
                    );
                    node.tally.tools_refused.fetch_add(1, Relaxed);
                    refuse(node, from, id, &Error::new(Code::Unsupported, text));
                }
            }
        }
    }
}

/// Sends an error without blocking. It is lost if the driver's queue is full.
pub(super) fn refuse(node: &Arc<Shared>, to: Destination, id: u64, e: &Error) {
    let mut bytes = Vec::new();
    Item { text: &error_text(e), data: &[] }.write(&mut bytes);
    send_frame(node, to, &Tool::Part { id, at: 0, is_last: true, bytes: &bytes });
}

/// The last item of a response that has failed.
pub(super) fn error_text(e: &Error) -> String {
    let text = serde_json::to_string(&e.text).expect("any string can be encoded");
    format!(r#"{{"error":{{"code":"{}","text":{text}}}}}"#, e.code.name())
}

/// Sends a TOOL frame on a link. Returns false if the driver's queue is full.
pub(super) fn send_frame(node: &Arc<Shared>, to: Destination, tool: &Tool<'_>) -> bool {
    let (mut body, mut buf) = (Vec::new(), vec![0; HEADER]);
    tool.write(&mut Writer(&mut body));
    Frame::Tool { body: &body }.write(&mut buf);
    node.send_on_link(&mut Packet { to, buf })
}
