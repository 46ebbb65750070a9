//! The event id and the event type that the source of each provider reads from that provider's hooks.

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use bytes::Bytes;

use crate::defaults::specs_of_init;

/// The part of an event that a source must find. A hook has `ID` and `TYPE` in their places.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Finds {
    Both,
    Id,
    Type,
    /// The type, and the digest of the body in place of an id.
    TypeAndDigest,
    Digest,
    Nothing,
}

use Finds::{Both, Digest, Id, Nothing, Type, TypeAndDigest};

/// Provider, headers, body, and result. The id or the type of a batch's first event would hide the others.
const HOOKS: &[(&str, &str, &str, Finds)] = &[
    (
        "adyen",
        "",
        r#"{"notificationItems":[{"NotificationRequestItem":{"eventCode":"TYPE"}}]}"#,
        Type,
    ),
    ("asana", "", r#"{"events":[{"action":"TYPE"}]}"#, Nothing),
    ("aws_sns", "x-amz-sns-message-id=ID", r#"{"Type":"TYPE","MessageId":"ID"}"#, Both),
    ("bitbucket", "x-event-key=TYPE", "{}", Type),
    ("calendly", "", r#"{"event":"TYPE"}"#, TypeAndDigest),
    ("clerk", "svix-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("cloudevents", "ce-id=ID ce-type=TYPE", r#"{"id":"of the data"}"#, Both),
    (
        "cloudevents",
        "content-type=application/cloudevents+json",
        r#"{"id":"ID","type":"TYPE"}"#,
        Both,
    ),
    ("cloudevents", JSON, r#"{"id":"of an order","type":"TYPE"}"#, Type),
    ("discord", "", r#"{"type":1,"event":{"type":"TYPE"}}"#, TypeAndDigest),
    ("docusign", "", r#"{"event":"TYPE","retryCount":0}"#, Type),
    ("dropbox", "", r#"{"list_folder":{"accounts":["a"]}}"#, Nothing),
    ("event_grid", "", r#"[{"id":"ID","eventType":"TYPE"}]"#, Nothing),
    ("forgejo", "x-forgejo-delivery=ID x-forgejo-event=TYPE", "{}", Both),
    ("fusionauth", "", r#"{"event":{"id":"ID","type":"TYPE"}}"#, Both),
    ("gitea", "x-gitea-delivery=ID x-gitea-event=TYPE", "{}", Both),
    ("github", "x-github-delivery=ID x-github-event=TYPE", "{}", Both),
    ("gitlab", "idempotency-key=ID x-gitlab-event=TYPE", "{}", Both),
    ("google_pubsub", "", r#"{"message":{"messageId":"ID"}}"#, Id),
    ("hubspot", "", r#"[{"eventId":1,"subscriptionType":"TYPE"}]"#, Nothing),
    ("intercom", "", r#"{"id":"ID","type":"notification_event","topic":"TYPE"}"#, Both),
    ("jira", "x-atlassian-webhook-identifier=ID", r#"{"webhookEvent":"TYPE"}"#, Both),
    ("linear", "linear-delivery=ID linear-event=TYPE", "{}", Both),
    ("linkedin", "", r#"{"type":"TYPE","notifications":[{"notificationId":1}]}"#, Type),
    ("livekit", "", r#"{"id":"ID","event":"TYPE"}"#, Both),
    ("mailchimp", FORM, "type=TYPE", Type),
    (
        "mailgun",
        JSON,
        r#"{"signature":{"timestamp":"1","token":"ID","signature":"00"},"event-data":{"event":"TYPE"}}"#,
        Both,
    ),
    ("meta", "", r#"{"object":"page","entry":[{"changes":[{"field":"TYPE"}]}]}"#, Nothing),
    ("microsoft_graph", "", r#"{"value":[{"id":"ID","changeType":"TYPE"}]}"#, Nothing),
    ("monday", "", r#"{"event":{"type":"TYPE","triggerUuid":"ID"}}"#, Both),
    ("netlify", "x-netlify-event=TYPE", r#"{"id":"of the deploy"}"#, Type),
    ("notion", "", r#"{"id":"ID","type":"TYPE"}"#, Both),
    ("okta", "", r#"{"eventId":"ID","data":{"events":[{"eventType":"TYPE"}]}}"#, Id),
    ("openai", "webhook-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("paddle", "", r#"{"event_id":"ID","event_type":"TYPE"}"#, Both),
    ("paypal", "", r#"{"id":"ID","event_type":"TYPE"}"#, Both),
    ("polar", "webhook-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("polar_legacy", "webhook-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("qstash", "upstash-message-id=ID", "{}", Id),
    ("razorpay", "x-razorpay-event-id=ID", r#"{"event":"TYPE"}"#, Both),
    ("replicate", "webhook-id=ID", r#"{"id":"of the prediction","status":"TYPE"}"#, Both),
    ("resend", "svix-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("sendgrid", "", r#"[{"sg_event_id":"ID","event":"TYPE"}]"#, Nothing),
    ("shopify", "x-shopify-webhook-id=ID x-shopify-topic=TYPE", "{}", Both),
    ("slack", "", r#"{"type":"event_callback","event_id":"ID","event":{"type":"TYPE"}}"#, Both),
    ("square", "", r#"{"event_id":"ID","type":"TYPE"}"#, Both),
    ("standard_webhooks", "webhook-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("strava", "", r#"{"object_type":"activity","aspect_type":"TYPE"}"#, Type),
    ("stream", "x-webhook-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("stripe", "", r#"{"id":"ID","type":"TYPE"}"#, Both),
    ("svix", "svix-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("telegram", "", r#"{"update_id":"ID","message":{}}"#, Id),
    ("trello", "", r#"{"action":{"id":"ID","type":"TYPE"}}"#, Both),
    ("twilio", FORM, "EventType=TYPE", Type),
    ("twitch", "twitch-eventsub-message-id=ID", r#"{"subscription":{"type":"TYPE"}}"#, Both),
    ("twitter", "", r#"{"for_user_id":"1","follow_events":[]}"#, Nothing),
    ("typeform", "", r#"{"event_id":"ID","event_type":"TYPE"}"#, Both),
    ("vercel", "", r#"{"id":"ID","type":"TYPE"}"#, Both),
    ("woocommerce", "x-wc-webhook-topic=TYPE", "{}", Type),
    ("workos", "", r#"{"id":"ID","event":"TYPE"}"#, Both),
    ("xero", "", r#"{"events":[{"eventType":"TYPE"}]}"#, Digest),
    ("zendesk", "x-zendesk-webhook-invocation-id=ID", r#"{"type":"TYPE"}"#, Both),
    ("zoom", "", r#"{"event":"TYPE","event_ts":1}"#, Type),
];

const FORM: &str = "content-type=application/x-www-form-urlencoded";
const JSON: &str = "content-type=application/json";

/// These name a way of verification, and so have no payload of their own.
const SCHEMES: [&str; 5] = ["basic", "bearer", "hmac", "jwt", "none"];

fn hook(headers: &'static str, body: &'static str) -> Envelope {
    let headers = headers.split(' ').filter_map(|header| header.split_once('='));
    let headers = headers.map(|(name, value)| (Bytes::from(name), Bytes::from(value))).collect();
    let mut hook = Envelope { headers, ..Envelope::new(HookId::v7(1, 1), "a", body) };
    hook.content_type = hook.header("content-type").cloned();
    hook
}

#[test]
fn every_provider_gets_the_id_and_the_type_that_its_hooks_carry() {
    let sources = specs_of_init();
    for &(provider, headers, body, expected) in HOOKS {
        let source = &sources[provider];
        let hook = hook(headers, body);

        let rule = source.effective_dedupe().map(|spec| spec.build().unwrap().for_source(source));
        let id = rule.and_then(|rule| rule.key(&hook.headers, &hook.body));
        let event_type = source.protocol().unwrap().answers.selector.event_type(&hook);
        let found = match (id.as_deref(), event_type.as_deref()) {
            (Some(b"ID"), Some("TYPE")) => Both,
            (Some(b"ID"), None) => Id,
            (None, Some("TYPE")) => Type,
            (Some(key), Some("TYPE")) if key.starts_with(b"sha256:") => TypeAndDigest,
            (Some(key), None) if key.starts_with(b"sha256:") => Digest,
            (None, None) => Nothing,
            other => panic!("{provider}: {other:?}"),
        };
        assert_eq!(found, expected, "{provider}");
    }

    let without_row = sources.keys().filter(|name| HOOKS.iter().all(|row| row.0 != *name));
    assert_eq!(without_row.collect::<Vec<_>>(), SCHEMES, "a provider lacks its row");
}
