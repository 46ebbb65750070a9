//! The pull port: the SQS protocol, its tokens, and its behaviour at a reload, a stop and a drain.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use md5::{Digest, Md5};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::http::{chunked, head};
use crate::common::node::{merge, run};
use crate::common::tls::Authority;
use crate::common::{Answer, Client, TestNode, in_time, request, until};

pub(crate) const TOKEN: &str = "a-token-0123456789";
pub(crate) const RECEIVE: &str = "AmazonSQS.ReceiveMessage";
pub(crate) const DELETE: &str = "AmazonSQS.DeleteMessage";

/// Creates a node with the queue `demo/work`, whose pull port is `routes_port`.
fn prepared() -> TestNode {
    let sink = json!({"type": "pull", "name": "work", "visibility_timeout_ms": 600_000});
    let source = json!({"sinks": [sink], "max_body_bytes": 4 << 20});
    let mut node = TestNode::new(json!({"sources": {"demo": source, "other": source}}));
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    node.configure(json!({"pull": {"port": node.routes_port, "tokens": tokens}}));
    node
}

async fn started() -> TestNode {
    let mut node = prepared();
    node.boot().await;
    node
}

/// Builds a signed request for `demo/work`, unless `members` has another queue.
fn signed(name: &str, token: &str, target: &str, members: Value) -> Vec<u8> {
    let mut body = json!({"QueueUrl": "http://node.test/demo/work"});
    merge(&mut body, members);
    let body = body.to_string().into_bytes();
    let identity = Credentials::new(name, token, None, None, "test").into();
    let params = SigningParams::builder().identity(&identity).region("anywhere").name("sqs");
    let params = params.time(SystemTime::now()).settings(SigningSettings::default());
    let params = params.build().unwrap().into();
    let own = [("x-amz-target", target)];
    let payload = SignableBody::Bytes(&body);
    let signable = SignableRequest::new("POST", "http://node.test/", own.into_iter(), payload);
    let (instructions, _) = sign(signable.unwrap(), &params).unwrap().into_parts();
    let headers: Vec<_> = instructions.headers().chain(own).collect();
    request("POST", "/", &headers, &body)
}

async fn send(node: &TestNode, request: &[u8]) -> Answer {
    Client::tcp(node.routes_port).await.ask(request).await.unwrap()
}

pub(crate) async fn call(node: &TestNode, target: &str, members: Value) -> Answer {
    send(node, &signed("ci", TOKEN, target, members)).await
}

/// Returns the body of a successful response.
pub(crate) fn ok(answer: &Answer) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.value()
}

fn error(answer: &Answer) -> (u16, &str) {
    (answer.status, answer.header("x-amzn-query-error").unwrap_or_default())
}

pub(crate) async fn receive(node: &TestNode) -> Value {
    let members = json!({"WaitTimeSeconds": 20, "MessageSystemAttributeNames": ["All"]});
    ok(&call(node, RECEIVE, members).await)["Messages"][0].clone()
}

pub(crate) fn receipt(message: &Value) -> Value {
    json!({"ReceiptHandle": message["ReceiptHandle"]})
}

async fn until_waiting(node: &TestNode, requests: u64) {
    let series = "ankusa_pull_waiting_requests{";
    until("the long polls are counted", async || {
        let metrics = node.admin("/metrics").await.text();
        let mut lines = metrics.lines().filter(|it| it.starts_with(series) && it.contains("demo"));
        lines.any(|line| line.ends_with(&format!(" {requests}"))).then_some(())
    })
    .await;
}

/// Returns a connection whose request is waiting for a message.
async fn long_poll(node: &TestNode) -> Client {
    let mut client = Client::tcp(node.routes_port).await;
    client.send(&signed("ci", TOKEN, RECEIVE, json!({"WaitTimeSeconds": 20}))).await.unwrap();
    until_waiting(node, 1).await;
    client
}

#[tokio::test]
async fn a_hook_is_received_with_its_digests_and_deleted() {
    let mut node = started().await;
    let url = call(&node, "AmazonSQS.GetQueueUrl", json!({"QueueName": "demo/work"})).await;
    assert_eq!(ok(&url), json!({"QueueUrl": "http://node.test/demo/work"}));
    assert_eq!(url.header("content-type"), Some("application/x-amz-json-1.0"));
    assert_eq!(ok(&call(&node, RECEIVE, json!({})).await), json!({}));

    let (small, large) = (node.accepted(b"hook").await, node.accepted(&vec![7; 2 << 20]).await);
    let members = json!({"WaitTimeSeconds": 20, "MessageAttributeNames": ["ankusa_id"]});
    let first = ok(&call(&node, RECEIVE, members).await)["Messages"][0].clone();
    let body: Value = serde_json::from_str(first["Body"].as_str().unwrap()).unwrap();
    assert_eq!((&body["body_base64"], &body["method"]), (&json!("aG9vaw=="), &json!("POST")));
    let attributes = json!({"ankusa_id": {"DataType": "String", "StringValue": small}});
    assert_eq!((&first["MessageAttributes"], first.get("Attributes")), (&attributes, None));
    let encoded = format!("\0\0\0\x09ankusa_id\0\0\0\x06String\x01\0\0\0\x24{small}");
    assert_eq!(first["MD5OfMessageAttributes"], hex::encode(Md5::digest(encoded)));

    let queue = until("the waiting message is counted", async || {
        let all = json!({"AttributeNames": ["All"]});
        let queue = ok(&call(&node, "AmazonSQS.GetQueueAttributes", all).await);
        Some(queue["Attributes"].clone()).filter(|it| it["ApproximateNumberOfMessages"] == "1")
    })
    .await;
    assert_eq!(queue["ApproximateNumberOfMessagesNotVisible"], "1");
    assert_eq!(queue["VisibilityTimeout"], "600");

    let second = receive(&node).await;
    assert_eq!(second.get("MessageAttributes"), None);
    for (message, id) in [(first, small), (second, large)] {
        assert_eq!(message["MessageId"], id);
        let digest = Md5::digest(message["Body"].as_str().unwrap());
        assert_eq!(message["MD5OfBody"], hex::encode(digest));
        assert_eq!(ok(&call(&node, DELETE, receipt(&message)).await), json!({}));
    }
    node.drained().await;
    let metrics = node.admin("/metrics").await.text();
    assert!(metrics.contains(r#"operation="DeleteMessage",result="ok"} 2"#), "{metrics}");
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn the_entries_of_a_batch_fail_alone() {
    let node = started().await;
    node.accepted(b"hook").await;
    let handle = receive(&node).await["ReceiptHandle"].clone();
    let entries = json!({"Entries": [
        {"Id": "malformed", "ReceiptHandle": "1", "VisibilityTimeout": 0},
        {"Id": "released", "ReceiptHandle": handle, "VisibilityTimeout": 0},
        {"Id": "ended", "ReceiptHandle": handle, "VisibilityTimeout": 5},
    ]});
    let result = ok(&call(&node, "AmazonSQS.ChangeMessageVisibilityBatch", entries.clone()).await);
    assert_eq!(result["Successful"], json!([{"Id": "released"}]));
    let failed = result["Failed"].as_array().unwrap().iter();
    assert_eq!(
        failed.map(|it| json!([it["Id"], it["Code"], it["SenderFault"]])).collect::<Value>(),
        json!([
            ["malformed", "ReceiptHandleIsInvalid", true],
            ["ended", "MessageNotInflight", true]
        ])
    );
    assert_eq!(receive(&node).await["Attributes"]["ApproximateReceiveCount"], "2");
    // The first receipt is late, and still deletes the message.
    let late = json!({"Entries": [entries["Entries"][1]]});
    let result = ok(&call(&node, "AmazonSQS.DeleteMessageBatch", late).await);
    assert_eq!(result, json!({"Successful": [{"Id": "released"}], "Failed": []}));
    node.drained().await;
}

#[tokio::test]
async fn a_report_returns_a_message_or_dead_letters_it_with_the_response() {
    let node = started().await;
    node.accepted(b"hook").await;
    for outcome in ["returned", "permanent"] {
        let message = receive(&node).await;
        assert_eq!(message["Attributes"]["ApproximateReceiveCount"], "1");
        let mut report = json!({"Outcome": outcome, "Status": 422, "Response": "no such order"});
        merge(&mut report, receipt(&message));
        assert_eq!(ok(&call(&node, "Ankusa.ReportAttempt", report).await), json!({}));
    }
    until("the dead letter has the response", async || {
        node.admin("/v1/dlq").await.text().contains("no such order").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_bad_request_gets_its_error_and_leases_nothing() {
    let node = started().await;
    node.accepted(b"hook").await;
    let queue = |name: &str| signed("ci", TOKEN, RECEIVE, json!({"QueueUrl": name}));
    let target = [("x-amz-target", RECEIVE)];
    let announced = [head("POST", "/", &target), b"content-length: 65537\r\n\r\n".to_vec()];
    let unsupported = "AWS.SimpleQueueService.UnsupportedOperation";
    for (request, status, code) in [
        (request("POST", "/", &target, b"{}"), 403, "MissingAuthenticationToken"),
        (signed("cd", TOKEN, RECEIVE, json!({})), 403, "InvalidClientTokenId"),
        (signed("ci", "another-token-0123", RECEIVE, json!({})), 403, "SignatureDoesNotMatch"),
        (queue("other/work"), 403, "AccessDenied"),
        (queue("missing/work"), 403, "AccessDenied"),
        (queue("demo/missing"), 400, "AWS.SimpleQueueService.NonExistentQueue"),
        (signed("ci", TOKEN, DELETE, json!({"ReceiptHandle": "1"})), 404, "ReceiptHandleIsInvalid"),
        (signed("ci", TOKEN, "AmazonSQS.PurgeQueue", json!({})), 400, unsupported),
        (request("POST", "/", &[], b"Action=ReceiveMessage"), 400, unsupported),
        (announced.concat(), 413, "RequestEntityTooLarge"),
        (chunked("/", &target, &[&vec![b' '; 65_537]]), 413, "RequestEntityTooLarge"),
    ] {
        let answer = send(&node, &request).await;
        assert_eq!(error(&answer), (status, &*format!("{code};Sender")), "{}", answer.text());
    }
    let missing = send(&node, &queue("demo/missing")).await.value();
    let xml = send(&node, &request("POST", "/", &[], b"Action=ReceiveMessage")).await;
    assert!(xml.text().contains(&format!("<Code>{unsupported}</Code>")), "{}", xml.text());
    assert_eq!(missing["__type"], "com.amazonaws.sqs#QueueDoesNotExist");
    assert_eq!(receive(&node).await["Attributes"]["ApproximateReceiveCount"], "1");
    assert!(!node.log().contains(TOKEN));
}

#[tokio::test]
async fn a_client_finds_only_the_queues_of_its_token_by_listing_owner_and_arn() {
    let mut node = prepared();
    let sinks = ["work", "zoo"].map(|name| json!({"type": "pull", "name": name}));
    node.configure(json!({"sources": {"demo": {"sinks": sinks}}}));
    node.boot().await;
    let ask = async |operation, members| {
        ok(&call(&node, &format!("AmazonSQS.{operation}"), members).await)
    };
    let url = ask("GetQueueUrl", json!({"QueueName": "work", "QueueOwnerAWSAccountId": "demo"}))
        .await["QueueUrl"]
        .take();
    let first = ask("ListQueues", json!({"MaxResults": 1})).await;
    assert_eq!(first, json!({"QueueUrls": [url], "NextToken": "demo/work"}));
    let rest = ask("ListQueues", json!({"NextToken": first["NextToken"]})).await;
    assert_eq!(rest, json!({"QueueUrls": [url.as_str().unwrap().replace("/work", "/zoo")]}));
    assert_eq!(ask("ListQueues", json!({"QueueNamePrefix": "z"})).await, rest);
    let attributes = ask("GetQueueAttributes", json!({"AttributeNames": ["QueueArn"]})).await;
    assert_eq!(attributes["Attributes"], json!({"QueueArn": "arn:aws:sqs:anywhere:demo:work"}));
}

#[tokio::test]
async fn ctl_moves_the_dead_letters_of_one_sink_to_another_and_purges_only_that() {
    let mut node = prepared();
    let sinks = json!([{"type": "pull", "name": "work"}, {"type": "pull", "name": "new"}]);
    node.configure(json!({"sources": {"demo": {"sinks": sinks}}}));
    node.boot().await;
    node.accepted(b"{}").await;
    let mut members = receipt(&receive(&node).await);
    members["Outcome"] = json!("permanent");
    ok(&call(&node, "Ankusa.ReportAttempt", members).await);
    until("the dead letter", async || (node.counter("dead").await == 1).then_some(())).await;
    let replay = ["--json", "dlq", "replay", "--source", "demo", "--to-sink"];
    assert!(node.ctl(&[&replay[..], &["typo"]].concat()).await.err.contains("typo"));
    assert_eq!(node.ctl(&[&replay[..], &["new"]].concat()).await.value()["replayed"]["moved"], 1);
    let purge = ["--json", "purge", "--source", "demo", "--state", "pending", "--sink"];
    assert_eq!(
        node.ctl(&[&purge[..], &["pull:1", "--dry-run"]].concat()).await.value()["matched"]["pending"],
        2
    );
    for (sink, rows) in [("work", 0), ("new", 2)] {
        assert_eq!(
            node.ctl(&[&purge[..], &[sink, "--yes"]].concat()).await.value()["purged"]["pending"],
            rows
        );
    }
}

#[tokio::test]
async fn a_receipt_from_another_node_is_invalid() {
    let (one, other) = (started().await, started().await);
    one.accepted(b"hook").await;
    let answer = call(&other, DELETE, receipt(&receive(&one).await)).await;
    assert_eq!(error(&answer), (404, "ReceiptHandleIsInvalid;Sender"));
}

#[tokio::test]
async fn tokens_follow_a_reload_and_survive_a_crash_of_the_listener() {
    let mut node = started().await;
    node.configure(json!({"pull": {"tokens": [{"name": "cd", "token": TOKEN, "queues": "*"}]}}));
    node.config_file();
    assert_eq!(node.ctl(&["reload", "--json"]).await.value()["changed"], json!(["pull.tokens"]));
    node.control("POST", "/v1/crash?child=pull").await.unwrap();
    until("it has restarted", async || (node.restarts("pull").await == 1).then_some(())).await;
    assert_eq!(error(&call(&node, RECEIVE, json!({})).await), (403, "InvalidClientTokenId;Sender"));
    assert_eq!(ok(&send(&node, &signed("cd", TOKEN, RECEIVE, json!({}))).await), json!({}));
}

#[tokio::test]
async fn the_long_poll_of_a_closed_connection_gets_no_message() {
    let node = started().await;
    drop(long_poll(&node).await);
    until("the connection is closed", async || {
        let metrics = node.admin("/metrics").await.text();
        let closed = r#"ankusa_http_connections{instance="default",listener="pull"} 0"#;
        metrics.contains(closed).then_some(())
    })
    .await;
    let id = node.accepted(b"hook").await;
    assert_eq!(receive(&node).await["MessageId"], id);
}

#[tokio::test]
async fn a_reload_ends_the_long_poll_of_a_revoked_token() {
    let mut node = started().await;
    let mut client = long_poll(&node).await;
    let rotated = json!([{"name": "ci", "token": format!("new-{TOKEN}"), "queues": ["*"]}]);
    node.configure(json!({"pull": {"tokens": rotated}}));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));

    node.accepted(b"hook").await;
    assert_eq!(client.answer().await.unwrap().status, 403);
}

#[tokio::test]
async fn a_stop_ends_a_long_poll_with_an_empty_response() {
    let mut node = started().await;
    let mut client = long_poll(&node).await;
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(ok(&client.answer().await.unwrap()), json!({}));
}

#[tokio::test]
async fn a_long_poll_gets_a_hook_that_arrives_while_the_node_reports_draining() {
    let mut node = prepared();
    node.configure(json!({"shutdown": {"lame_duck_ms": 60_000}}));
    node.boot().await;
    let mut client = long_poll(&node).await;
    node.signal(Signal::TERM);
    let ready = request("GET", "/ready", &[], b"");
    until("it is draining", async || (send(&node, &ready).await.status == 503).then_some(())).await;
    let id = node.accepted(b"hook").await;
    assert_eq!(ok(&client.answer().await.unwrap())["Messages"][0]["MessageId"], id);
}

#[tokio::test]
async fn a_drain_serves_the_queue_until_it_is_empty() {
    let mut node = started().await;
    node.accepted(b"hook").await;
    assert_eq!(node.stop().await, Some(0));
    let mut command = node.command();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    command.args(["drain", "--pull-port", &port, "--config"]).arg(node.config_file());
    let without_port = run(command).await;
    assert!(without_port.err.contains("still has messages of pull sinks"), "{without_port:?}");

    let mut command = node.command();
    command.args(["drain", "--config"]).arg(node.config_file());
    let drain = tokio::spawn(run(command));
    until("the port is open", async || Client::try_tcp(node.routes_port).await.ok()).await;
    let message = receive(&node).await;
    assert_eq!(ok(&call(&node, DELETE, receipt(&message)).await), json!({}));
    let drained = in_time("the drain ends", drain).await.unwrap();
    assert_eq!(drained.code, Some(0), "{drained:?}");
}

#[tokio::test]
async fn a_drain_logs_the_number_of_expired_messages() {
    let mut node = started().await;
    node.accepted(b"hook").await;
    assert_eq!(node.stop().await, Some(0));
    let sink = json!({"type": "pull", "name": "work", "expire_after_ms": 1_000});
    node.configure(json!({"sources": {"demo": {"sinks": [sink]}}}));
    let mut command = node.command();
    command.args(["drain", "--config"]).arg(node.config_file());
    let drained = run(command).await;
    let line = drained.err.lines().find(|line| line.contains("expired undelivered during"));
    assert!(line.is_some_and(|line| line.contains("expired=1")), "{drained:?}");
}

#[tokio::test]
async fn with_tls_the_queue_url_has_https() {
    let (authority, mut node) = (Authority::new("authority"), prepared());
    let server = authority.sign("node");
    let tls = json!({
        "cert_file": node.file("node.pem", &server.certificate),
        "key_file": node.file("node.key", &server.key),
    });
    node.configure(json!({"pull": {"tls": tls}}));
    node.boot().await;
    let mut client = Client::try_tls(node.routes_port, authority.client(None, &[])).await.unwrap();
    let request = signed("ci", TOKEN, "AmazonSQS.GetQueueUrl", json!({"QueueName": "demo/work"}));
    assert_eq!(ok(&client.ask(&request).await.unwrap())["QueueUrl"], "https://node.test/demo/work");
}
