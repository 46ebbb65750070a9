# The container image's default configuration: one unauthenticated source whose hooks are written to the log. Mount your
# own file over it, or set ANKUSA_CONFIG. config/reference.yml documents every key.

node:
  data_dir: /var/lib/ankusa

admin:
  enabled: true
  port: 4002

# The node archives every hook to <data_dir>/default/segments. Use a bucket to survive the loss of the volume: docs/operate/storage.md.

sources:
  demo:
    verify: {type: none}
    sinks: [{type: log}]
