//! The hooks that each provider's `reply.interactive` selects. The samples are model-labelled, and have only the deciding fields.

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::ids::HookId;
use serde_json::from_value;

use crate::defaults::sources_of_init;

/// A provider, and a body that may be followed by `?` and a query.
const INTERACTIVE: &[(&str, &str)] = &[
    ("slack", "command=%2Frollback&text="),
    ("slack", r#"payload={"type":"block_actions"}"#),
    ("slack", r#"payload={"type":"view_submission"}"#),
    ("slack", r#"payload={"type":"message_action"}"#),
    ("slack", r#"payload={"type":"block_suggestion"}"#),
    ("discord", r#"{"type":2,"token":"t"}"#),
    ("discord", r#"{"type":5,"token":"t"}"#),
    ("twilio", "CallStatus=ringing"),
    ("twilio", "?AccountSid=AC1&CallStatus=in-progress&Digits=1"),
    ("twilio", "CallStatus=in-progress"),
    ("twilio", "CallStatus=in-progress&AnsweredBy=human"),
    ("twilio", "CallStatus=in-progress&DialCallStatus=busy"),
    ("twilio", "CallStatus=in-progress&QueueResult=queue-full"),
    ("twilio", "CallStatus=ringing&ErrorCode=11200"),
];

const EVENTS: &[(&str, &str)] = &[
    ("slack", r#"payload={"type":"view_closed"}"#),
    ("slack", r#"{"type":"event_callback","event":{"type":"message","text":"&command=/a"}}"#),
    ("slack", r#"{"type":"app_rate_limited"}"#),
    ("slack", "ssl_check=1&token=t"),
    ("discord", r#"{"type":1,"event":{"type":"ENTITLEMENT_CREATE","data":{"type":2}}}"#),
    ("twilio", "CallStatus=ringing&CallbackSource=call-progress-events&SequenceNumber=1"),
    ("twilio", "?AccountSid=AC1&CallStatus=in-progress&CallbackSource=call-progress-events"),
    ("twilio", "CallStatus=completed&DialCallStatus=completed"),
    ("twilio", "CallStatus=in-progress&QueueResult=hangup"),
    ("twilio", "CallStatus=in-progress&RecordingUrl=u&Digits=%23"),
    ("twilio", "CallStatus=in-progress&TranscriptionStatus=completed&RecordingUrl=u"),
    ("twilio", "CallStatus=in-progress&Result=success&PaymentConfirmationCode=c"),
    ("twilio", "CallStatus=in-progress&UnstableSpeechResult=he"),
    ("twilio", "CallStatus=in-progress&StatusCallbackEvent=participant-leave"),
    ("twilio", "CallSid=CA1&RecordingStatus=completed&RecordingUrl=u"),
    ("twilio", "CallSid=CA1&StreamEvent=stream-started"),
    ("twilio", "CallSid=CA1&AnsweredBy=human&MachineDetectionDuration=900"),
    ("twilio", "MessageSid=SM1&SmsStatus=received&Body=hi"),
    ("twilio", "AccountSid=AC1&CallStatus=completed?CallStatus=ringing"),
    ("discord", r#"{"type":"#),
    ("telegram", r#"{"callback_query":{"id":"1"}}"#),
];

fn hook(sample: &'static str) -> Envelope {
    let (body, query) =
        sample.split_once('?').map_or((sample, None), |(body, query)| (body, Some(query)));
    let content_type = match body.chars().next() {
        Some('{') => Some("application/json".into()),
        Some(_) => Some("application/x-www-form-urlencoded".into()),
        None => None,
    };
    Envelope {
        content_type,
        query: query.map(str::to_owned),
        ..Envelope::new(HookId::v7(1, 1), "a", body)
    }
}

#[test]
fn commands_and_the_steps_of_a_call_are_interactive_and_everything_else_is_an_event() {
    let sources = sources_of_init();
    for (samples, is_interactive) in [(INTERACTIVE, true), (EVENTS, false)] {
        for &(provider, sample) in samples {
            let selector = Selector::of(&from_value(sources[provider].clone()).unwrap()).unwrap();
            assert_eq!(
                selector.is_interactive(&hook(sample)),
                is_interactive,
                "{provider}: {sample}"
            );
            assert_eq!(selector.warnings(), []);
        }
    }
}
