# What only the user can know about each provider. The provider's table has the rest of the source.
#
# `init` replaces each variable with a fresh secret. It prints the comments, and a default one for a block that has none. If
# they contain "replace the secret", the fresh secret is marked as a placeholder.
#
# The blocks for unlisted providers also have `response`, which their tables lack. It turns off the table's `reply`, so
# they repeat that.
adyen:
  verify: {secret: "${ADYEN_HMAC_KEY}"}
asana:
  # Create the webhook, and then replace the secret with X-Hook-Secret from the response.
  verify: {secret: "${ASANA_HOOK_SECRET}"}
aws_sns:
  # Replace the ARN with that of your topic.
  verify: {topic_arns: ["arn:aws:sns:us-east-1:123456789012:orders"]}
basic:
  # The secret is USER:PASSWORD. Give both to the sender, for HTTP basic authentication.
  verify: {secret: "${BASIC_LOGIN}"}
  response: {status: 200}    # Some providers repeat a hook after any other status.
  reply: {within_ms: 2500}   # The provider gets the handler's response instead, if that comes in time.
bearer:
  # Give the secret to the sender, for the header "Authorization: Bearer SECRET". For another header, set token_header.
  verify: {secret: "${BEARER_TOKEN}"}
  response: {status: 200}    # Some providers repeat a hook after any other status.
  reply: {within_ms: 2500}   # The provider gets the handler's response instead, if that comes in time.
bitbucket:
  # For a new webhook, give the secret to the provider.
  verify: {secret: "${BITBUCKET_WEBHOOK_SECRET}"}
calendly:
  # Pass the secret as signing_key when you create the subscription. For an OAuth app, replace it with the app's signing key.
  verify: {secret: "${CALENDLY_SIGNING_KEY}"}
clerk:
  # Replace the secret with the endpoint's signing secret, which starts with whsec_.
  verify: {secret: "${CLERK_WHSEC}"}
cloudevents:
  # For a new webhook, give the secret to the sender, as a bearer token.
  verify: {secret: "${CLOUDEVENTS_TOKEN}"}
discord:
  # Replace the key with the application's public key. Until then every hook gets 401.
  verify: {public_key: "${DISCORD_PUBLIC_KEY}"}
docusign:
  # Replace the secret with the account's first Connect key, and turn on the HMAC signature in the Connect configuration.
  verify: {secret: "${DOCUSIGN_CONNECT_KEY}"}
dropbox:
  verify: {secret: "${DROPBOX_APP_SECRET}"}
event_grid:
  # For a new subscription, add the secret as the delivery property x-token. Otherwise, set token_header to your property.
  verify: {secret: "${EVENT_GRID_TOKEN}"}
forgejo:
  # For a new webhook, enter the secret in its settings, and choose the method POST and the content type application/json.
  # If the node has a private address, add that to ALLOWED_HOST_LIST in the section [webhook] of app.ini.
  verify: {secret: "${FORGEJO_WEBHOOK_SECRET}"}
fusionauth:
  # Replace the secret with the webhook's HMAC signing key.
  verify: {secret: "${FUSIONAUTH_SIGNING_SECRET}"}
gitea:
  # For a new webhook, enter the secret in its settings, and choose the method POST and the content type application/json.
  # If the node has a private address, add that to ALLOWED_HOST_LIST in the section [webhook] of app.ini.
  verify: {secret: "${GITEA_WEBHOOK_SECRET}"}
github:
  # For a new webhook, enter the secret in its settings, and choose the content type application/json.
  verify: {secret: "${GITHUB_WEBHOOK_SECRET}"}
gitlab:
  # For a new webhook, enter the secret as its secret token.
  verify: {secret: "${GITLAB_SECRET_TOKEN}"}
google_pubsub:
  # Replace the audience and the service account with those of your subscription.
  verify: {audience: "https://hooks.example/webhooks/google_pubsub", claims: {email: "push@shop.iam.gserviceaccount.com"}}
hmac:
  # For a new webhook, give the secret to the provider or, if the provider issues one, replace it.
  # Set the provider's header, hash and encoding. If its signature starts with sha256=, add sig_prefix: sha256=.
  verify: {secret: "${HMAC_SECRET}", signature_header: x-signature, hash: sha256, encoding: hex}
  response: {status: 200}    # Some providers repeat a hook after any other status.
  reply: {within_ms: 2500}   # The provider gets the handler's response instead, if that comes in time.
hubspot:
  # Replace the secret with the one that the provider issues.
  # The provider signs the URL. Replace hooks.example with your public name.
  # The node signs the worker's URL. If the worker expects another, see docs/reference/delivering.md#as-the-provider.
  verify: {secret: "${HUBSPOT_CLIENT_SECRET}", url: "https://hooks.example/webhooks/hubspot"}
intercom:
  verify: {secret: "${INTERCOM_CLIENT_SECRET}"}
jira:
  # For a new webhook, enter the secret in its settings. Use one source per Jira site.
  verify: {secret: "${JIRA_WEBHOOK_SECRET}"}
jwt:
  # These values are for Google Pub/Sub. Replace them with those of your issuer.
  verify:
    jwks_url: "https://www.googleapis.com/oauth2/v3/certs"
    issuer: "https://accounts.google.com"
    audience: "https://hooks.example/webhooks/jwt"
    claims: {email: "push@shop.iam.gserviceaccount.com", email_verified: true}
  response: {status: 200}    # Some providers repeat a hook after any other status.
linear:
  verify: {secret: "${LINEAR_SIGNING_SECRET}"}
linkedin:
  verify: {secret: "${LINKEDIN_CLIENT_SECRET}"}
livekit:
  verify: {secret: "${LIVEKIT_API_SECRET}"}
mailchimp:
  # Create the webhook, and then replace the secret with signing_secret from the response.
  verify: {secret: "${MAILCHIMP_SIGNING_SECRET}"}
mailgun:
  # Replace the secret with the HTTP webhook signing key. Mailgun does not sign the body, so use HTTPS.
  verify: {secret: "${MAILGUN_SIGNING_KEY}"}
meta:
  # Replace the secret with the app secret, and give Meta the verify token.
  verify: {secret: "${META_APP_SECRET}"}
  handshake: {verify_token: "${META_VERIFY_TOKEN}"}
microsoft_graph:
  # The secret is the subscription's clientState.
  verify: {secret: "${MICROSOFT_GRAPH_CLIENT_STATE}"}
monday:
  # Replace the secret with the one that the provider issues.
  # The token names the URL. Replace hooks.example with your public name.
  # The token is not stored, so a quarantined hook needs `ankusa ctl quarantine release --force`.
  # The worker gets neither the token nor its claims, so it must verify worker-secret.
  verify: {secret: "${MONDAY_SIGNING_SECRET}", audience: "https://hooks.example/webhooks/monday"}
netlify:
  # For a new notification, enter the secret as its JWS secret token.
  verify: {secret: "${NETLIFY_JWS_SECRET}"}
none:
  # Anyone who knows the URL can send hooks, so keep the random id of the source secret.
  response: {status: 200}    # Some providers repeat a hook after any other status.
  reply: {within_ms: 2500}   # The provider gets the handler's response instead, if that comes in time.
notion:
  # The secret is the verification token. For a new subscription, Notion sends the token to the node, which quarantines it.
  # Read the token with `ankusa ctl quarantine list --source notion` and `ankusa ctl hook ID --body`, and enter it in Notion.
  # Then replace the secret with the token, also in the worker, and run `ankusa ctl reload` and `ankusa ctl quarantine purge --id ID`.
  verify: {secret: "${NOTION_VERIFICATION_TOKEN}"}
okta:
  # The secret is USER:PASSWORD. For a new hook in Okta, set Authorization to "Basic " and the base64 of the secret.
  verify: {secret: "${OKTA_LOGIN}"}
openai:
  # Replace the secret with the endpoint's signing secret, which starts with whsec_.
  verify: {secret: "${OPENAI_WHSEC}"}
paddle:
  verify: {secret: "${PADDLE_SECRET_KEY}"}
paypal:
  # Replace webhook_id with the id of your webhook. PayPal signs only a checksum, so confirm each payment through its API.
  verify: {webhook_id: 9XL90610J3647323C}
polar:
  # Replace the secret with the endpoint's. If Polar generated it before 2026-09-08, use --provider polar_legacy instead.
  verify: {secret: "${POLAR_WHSEC}"}
polar_legacy:
  # Replace the secret with the endpoint's. If Polar generated it on or after 2026-09-08, use --provider polar instead.
  verify: {secret: "${POLAR_LEGACY_SECRET}"}
qstash:
  # Replace the secrets with the two signing keys, and hooks.example with your public name.
  # For a plan that allows more than 10 MiB, set max_body_bytes, and raise intake.max_record_bytes.
  verify:
    secret: ["${QSTASH_CURRENT_SIGNING_KEY}", "${QSTASH_NEXT_SIGNING_KEY}"]
    claims: {sub: "https://hooks.example/webhooks/qstash"}
razorpay:
  # For a new webhook, enter the secret in its settings. It is not the secret of your API key.
  verify: {secret: "${RAZORPAY_WEBHOOK_SECRET}"}
replicate:
  # Replace the secret with the key from GET https://api.replicate.com/v1/webhooks/default/secret.
  verify: {secret: "${REPLICATE_WHSEC}"}
resend:
  # Replace the secret with the endpoint's signing secret, which starts with whsec_.
  verify: {secret: "${RESEND_WHSEC}"}
sendgrid:
  # Replace the key with the webhook's verification key.
  verify: {public_key: "${SENDGRID_PUBLIC_KEY}"}
shopify:
  verify: {secret: "${SHOPIFY_CLIENT_SECRET}"}
slack:
  verify: {secret: "${SLACK_SIGNING_SECRET}"}
square:
  # Replace the secret with the one that the provider issues.
  # The provider signs the URL. Replace hooks.example with your public name.
  # The node signs the worker's URL. If the worker expects another, see docs/reference/delivering.md#as-the-provider.
  verify: {secret: "${SQUARE_SIGNATURE_KEY}", url: "https://hooks.example/webhooks/square"}
standard_webhooks:
  # For a new webhook, give the secret to the provider or, if the provider issues one, replace it.
  verify: {secret: "${PROVIDER_WHSEC}"}
strava:
  # Give Strava the verify token. It signs no hook, so keep the random id of the source secret.
  handshake: {verify_token: "${STRAVA_VERIFY_TOKEN}"}
stream:
  # Replace the secret with the API secret. If the worker requires x-api-key, add that to the sink's headers.
  verify: {secret: "${STREAM_API_SECRET}"}
stripe:
  # Replace the secret with the endpoint's signing secret, which starts with whsec_.
  verify: {secret: "${STRIPE_SECRET}"}
svix:
  verify: {secret: "${SVIX_WHSEC}"}
telegram:
  # Pass the secret to setWebhook as secret_token.
  verify: {secret: "${TELEGRAM_SECRET_TOKEN}"}
trello:
  # Replace the secret with the one that the provider issues.
  # The provider signs the URL. Replace hooks.example with your public name.
  # The node signs the worker's URL. If the worker expects another, see docs/reference/delivering.md#as-the-provider.
  verify: {secret: "${TRELLO_APP_SECRET}", url: "https://hooks.example/webhooks/trello"}
twilio:
  # Replace the secret with the one that the provider issues.
  # The provider signs the URL. Replace hooks.example with your public name.
  # The node signs the worker's URL. If the worker expects another, see docs/reference/delivering.md#as-the-provider.
  # If the worker redirects, or its TwiML names paths such as action="/gather", see docs/reference/receiving.md#replies.
  verify: {secret: "${TWILIO_AUTH_TOKEN}", url: "https://hooks.example/webhooks/twilio"}
twitch:
  # Pass the secret when you create the subscription.
  verify: {secret: "${TWITCH_SECRET}"}
twitter:
  verify: {secret: "${X_SECRET}"}
typeform:
  # For a new webhook, enter the secret in its settings.
  verify: {secret: "${TYPEFORM_SECRET}"}
vercel:
  # Replace the secret with the webhook's secret or, for an integration, with its client secret.
  verify: {secret: "${VERCEL_WEBHOOK_SECRET}"}
woocommerce:
  # For a new webhook, give the secret to the provider.
  verify: {secret: "${WOOCOMMERCE_SECRET}"}
workos:
  verify: {secret: "${WORKOS_WEBHOOK_SECRET}"}
xero:
  # Replace the secret with the webhook key, and then send the intent to receive.
  # That check includes forged hooks. After it, remove them with `ankusa ctl quarantine purge --id ID`.
  verify: {secret: "${XERO_WEBHOOK_KEY}"}
zendesk:
  verify: {secret: "${ZENDESK_SIGNING_SECRET}"}
zoom:
  verify: {secret: "${ZOOM_SECRET_TOKEN}"}
