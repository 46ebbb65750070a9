# The defaults that `provider` selects. No table has a value that the user must replace, names a sink, shortens a retention or
# widens an access. What belongs to a signature's scheme, such as its tolerance, comes with `verify.type` instead.
#
# A table has keys of a source, and four of its own:
#   is_generic  it is for providers that we do not list, which may not need its reply
#   http_sink   the keys of each HTTP sink
#   worker      the keys of the one HTTP sink that is the provider's handler
#   required    the keys without which the type of verification would accept the hooks of the provider's other customers
every_provider:
  on_verify_failure: quarantine
  keep_header_case: true
  subpaths: true
  # A gateway returns 401, 403 or 404 during a deploy, and many workers request a retry with 400.
  http_sink: {permanent_statuses: [410, 413, 422]}
  # keep_host applies only to a worker on loopback, because a platform may need its own name to route a request.
  worker: {as_provider: true, keep_host: true}

# Each table overrides every_provider. A generic one has `reply`, because its provider may repeat a hook until it reads the
# handler's response.
providers:
  adyen:
    verify: {type: adyen}
    event_type: adyen
  asana:
    verify: {type: hmac, signature_header: x-hook-signature}
    handshake: {type: asana}
  aws_sns:
    verify: {type: aws_sns}
    event_type: {json: Type}
  basic:
    is_generic: true
    verify: {type: basic}
    reply: {within_ms: 2500}
  bearer:
    is_generic: true
    verify: {type: bearer}
    reply: {within_ms: 2500}
  bitbucket:
    verify: {type: hmac, signature_header: x-hub-signature, sig_prefix: sha256=}
    event_type: bitbucket
  calendly:
    verify:
      type: hmac
      signature_header: calendly-webhook-signature
      parse: csv_pairs
      sig_key: v1
      timestamp_pair: t
      signed: "{ts}.{body}"
    dedupe: {json: "."}
    event_type: {json: event}
  clerk:
    verify: {type: svix}
    dedupe: svix
    event_type: svix
  cloudevents:
    verify: {type: bearer}
    handshake: {type: cloudevents}
    dedupe: {header: ce-id}
    event_type: cloudevents
  discord:
    verify: {type: discord}
    handshake: {type: discord}
    dedupe: {json: ".", ttl_seconds: 30d}
    quarantine_status: 401
    event_type: discord
    # Commands, components, autocompletion and modals. Every webhook event has the type 1.
    reply: {within_ms: 2500, interactive: {json.type: [2, 3, 4, 5]}}
  docusign:
    verify: {type: hmac, signature_header: x-docusign-signature-1, encoding: base64}
    response: {status: 200}
    max_body_bytes: 32MiB
    event_type: {json: event}
  dropbox:
    verify: {type: hmac, signature_header: x-dropbox-signature}
    handshake: {type: dropbox}
  event_grid:
    verify: {type: bearer, token_header: x-token}
    handshake: {type: event_grid}
  forgejo:
    verify: {type: hmac, signature_header: x-forgejo-signature}
    dedupe: {header: x-forgejo-delivery}
    event_type: {header: x-forgejo-event}
  fusionauth:
    verify: {type: jwt, token_header: x-fusionauth-signature-jwt, body_hash_claim: request_body_sha256}
    dedupe: {json: event.id}
    event_type: {json: event.type}
  gitea:
    verify: {type: hmac, signature_header: x-gitea-signature}
    dedupe: {header: x-gitea-delivery}
    event_type: {header: x-gitea-event}
  github:
    verify: {type: github}
    dedupe: github
    event_type: github
  gitlab:
    verify: {type: bearer, token_header: x-gitlab-token}
    dedupe: {header: idempotency-key}
    max_body_bytes: 25MiB
    event_type: gitlab
  google_pubsub:
    verify:
      type: jwt
      jwks_url: "https://www.googleapis.com/oauth2/v3/certs"
      issuer: "https://accounts.google.com"
      claims: {email_verified: true}
    dedupe: {json: message.messageId}
    max_body_bytes: 16MiB
    required: [verify.audience, verify.claims.email]
  hmac:
    is_generic: true
    verify: {type: hmac}
    reply: {within_ms: 2500}
  hubspot:
    verify: {type: hubspot}
  intercom:
    verify: {type: intercom}
    dedupe: {json: id}
    event_type: intercom
  jira:
    verify: {type: hmac, signature_header: x-hub-signature, sig_prefix: sha256=}
    dedupe: {header: x-atlassian-webhook-identifier}
    response: {status: 200}
    max_body_bytes: 25MiB
    event_type: {json: webhookEvent}
  jwt:
    verify: {type: jwt}
  linear:
    verify: {type: linear}
    dedupe: {header: linear-delivery}
    event_type: linear
  linkedin:
    verify: {type: hmac, signature_header: x-li-signature, signed: "hmacsha256={body}"}
    handshake: {type: linkedin}
    event_type: {json: type}
  livekit:
    verify: {type: jwt, token_header: authorization, body_hash_claim: sha256}
    dedupe: {json: id}
    event_type: {json: event}
    store_headers: {drop: [proxy-authorization, cookie, x-api-key]}
  mailchimp:
    verify:
      type: hmac
      signature_header: x-mailchimp-signature
      parse: csv_pairs
      sig_key: v1
      timestamp_pair: t
      signed: "{ts}.{body}"
      tolerance_seconds: 5400
    handshake: {type: mailchimp}
    event_type: mailchimp
  mailgun:
    verify: {type: mailgun}
    event_type: {json: event-data.event}
  meta:
    verify: {type: meta}
    handshake: {type: meta}
  microsoft_graph:
    verify: {type: microsoft_graph}
    handshake: {type: microsoft_graph}
  monday:
    verify: {type: jwt, token_header: authorization}
    handshake: {type: monday}
    dedupe: {json: event.triggerUuid}
    event_type: {json: event.type}
    # The node's token would be valid, but would lack the claims that the handler works with.
    worker: {as_provider: false}
    keep_header_case: false
    subpaths: false
    required: [verify.audience]
  netlify:
    verify: {type: jwt, token_header: x-webhook-signature, issuer: netlify, body_hash_claim: sha256}
    event_type: {header: x-netlify-event}
  none:
    is_generic: true
    verify: {type: none}
    reply: {within_ms: 2500}
  notion:
    verify: {type: hmac, signature_header: x-notion-signature, sig_prefix: sha256=}
    dedupe: {json: id}
    response: {status: 200}
    event_type: {json: type}
  okta:
    verify: {type: basic}
    handshake: {type: okta}
    dedupe: {json: eventId}
  openai:
    verify: {type: standard_webhooks}
    dedupe: standard_webhooks
    event_type: standard_webhooks
  paddle:
    verify: {type: paddle}
    dedupe: {json: event_id}
    event_type: paddle
  paypal:
    verify: {type: paypal}
    dedupe: {json: id}
    event_type: {json: event_type}
  polar:
    verify: {type: standard_webhooks}
    dedupe: standard_webhooks
    event_type: standard_webhooks
  polar_legacy:
    verify:
      type: hmac
      signature_header: webhook-signature
      parse: space_versions
      version: "v1,"
      encoding: base64
      timestamp_header: webhook-timestamp
      signed: "{header:webhook-id}.{ts}.{body}"
    dedupe: standard_webhooks
    event_type: standard_webhooks
  qstash:
    verify: {type: jwt, token_header: upstash-signature, issuer: Upstash, body_hash_claim: body}
    # The limit of the pay-as-you-go plan.
    max_body_bytes: 10MiB
    dedupe: {header: upstash-message-id}
    required: [verify.claims.sub]
  razorpay:
    verify: {type: hmac, signature_header: x-razorpay-signature}
    dedupe: {header: x-razorpay-event-id}
    event_type: {json: event}
  replicate:
    verify: {type: standard_webhooks}
    dedupe: standard_webhooks
    event_type: {json: status}
  resend:
    verify: {type: svix}
    dedupe: svix
    event_type: svix
  sendgrid:
    verify: {type: sendgrid}
  shopify:
    verify: {type: shopify}
    dedupe: {preset: shopify, ttl_seconds: 30d}
    quarantine_status: 401
    event_type: shopify
  slack:
    verify: {type: slack}
    handshake: {type: slack}
    dedupe: {json: event_id}
    event_type: slack
    reply:
      within_ms: 2500
      # view_closed and dialog_cancellation only report what has happened.
      interactive:
        any:
          - form.command: {exists: true}
          - json.type: [block_actions, block_suggestion, shortcut, message_action, view_submission, interactive_message,
              dialog_submission, dialog_suggestion, workflow_step_edit]
    # Bolt for Python has no listener for the hook.
    worker: {accepted_responses: [{status: 404, contains: unhandled request}]}
  square:
    verify: {type: square}
    dedupe: {json: event_id}
    event_type: square
  standard_webhooks:
    verify: {type: standard_webhooks}
    handshake: {type: standard_webhooks}
    dedupe: standard_webhooks
    event_type: standard_webhooks
  strava:
    verify: {type: none}
    handshake: {type: strava}
    event_type: {json: aspect_type}
  stream:
    verify: {type: stream}
    dedupe: {header: x-webhook-id}
    event_type: stream
  stripe:
    verify: {type: stripe}
    dedupe: stripe
    event_type: stripe
  svix:
    verify: {type: svix}
    dedupe: svix
    event_type: svix
  telegram:
    verify: {type: bearer, token_header: x-telegram-bot-api-secret-token}
    dedupe: {json: update_id}
    # Telegram waits for a minute, but many load balancers for only 30 seconds.
    reply: {within_ms: 25s}
  trello:
    verify: {type: hmac, signature_header: x-trello-webhook, hash: sha1, encoding: base64, signed: "{body}{url}"}
    handshake: {type: trello}
    dedupe: {json: action.id}
    event_type: trello
  twilio:
    verify: {type: twilio}
    # Conversations, Sync and TaskRouter send it. Calls and text messages have no type.
    event_type: {form: EventType}
    reply:
      within_ms: 14s
      # A request during a call, unless it is a callback or brings a result that the app needs even late.
      interactive:
        any:
          - all:
              - form.CallStatus: [ringing, in-progress]
              - form.CallbackSource: {exists: false}        # call status
              - form.SequenceNumber: {exists: false}        # call status, conference, partial speech
              - form.StatusCallbackEvent: {exists: false}   # conference, virtual agent
              - form.UnstableSpeechResult: {exists: false}  # partial speech
              - form.RecordingUrl: {exists: false}          # voicemail, recorded Dial
              - form.TranscriptionStatus: {exists: false}
              - form.Result: {exists: false}                # result of Pay
              - form.For: {exists: false}                   # progress of Pay
              - form.QueueResult: {not_in: [hangup, redirected, redirected-from-bridged]}
          - all:
              - query.AccountSid: {exists: true}            # a GET: the query of a POST is the app's own
              - query.CallStatus: [ringing, in-progress]
              - query.CallbackSource: {exists: false}
              - query.SequenceNumber: {exists: false}
              - query.StatusCallbackEvent: {exists: false}
              - query.UnstableSpeechResult: {exists: false}
              - query.RecordingUrl: {exists: false}
              - query.TranscriptionStatus: {exists: false}
              - query.Result: {exists: false}
              - query.For: {exists: false}
              - query.QueueResult: {not_in: [hangup, redirected, redirected-from-bridged]}
  twitch:
    verify:
      type: hmac
      signature_header: twitch-eventsub-message-signature
      sig_prefix: sha256=
      signed: "{header:twitch-eventsub-message-id}{ts}{body}"
      timestamp_header: twitch-eventsub-message-timestamp
      timestamp_format: rfc3339
      tolerance_seconds: 600
    handshake: {type: twitch}
    dedupe: {header: twitch-eventsub-message-id}
    event_type: {json: subscription.type}
  twitter:
    verify: {type: twitter}
    handshake: {type: twitter_crc}
  typeform:
    verify: {type: hmac, signature_header: typeform-signature, sig_prefix: sha256=, encoding: base64}
    dedupe: {json: event_id}
    event_type: {json: event_type}
  vercel:
    verify: {type: hmac, signature_header: x-vercel-signature, hash: sha1}
    dedupe: {json: id}
    event_type: {json: type}
  woocommerce:
    verify: {type: hmac, signature_header: x-wc-webhook-signature, encoding: base64}
    handshake: {type: woocommerce}
    event_type: woocommerce
  workos:
    verify:
      type: hmac
      signature_header: workos-signature
      parse: csv_pairs
      sig_key: v1
      timestamp_pair: t
      timestamp_format: milliseconds
      signed: "{ts}.{body}"
    dedupe: {json: id}
    response: {status: 200}
    event_type: {json: event}
  xero:
    verify: {type: hmac, signature_header: x-xero-signature, encoding: base64}
    dedupe: {json: ".", ttl_seconds: 30d}
    response: {status: 200, body: ""}
    quarantine_status: 401
  zendesk:
    verify: {type: zendesk}
    dedupe: {header: x-zendesk-webhook-invocation-id}
    event_type: zendesk
  zoom:
    verify:
      type: hmac
      signature_header: x-zm-signature
      sig_prefix: v0=
      signed: "v0:{ts}:{body}"
      timestamp_header: x-zm-request-timestamp
    handshake: {type: zoom}
    event_type: zoom
