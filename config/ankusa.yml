# The image's own configuration: one open source, whose hooks are written to the log. Mount your own over it, or name
# another with ANKUSA_CONFIG. Every key: config/reference.yml.
node:
  data_dir: /var/lib/ankusa

admin:
  enabled: true
  port: 4002

# Archives every hook to <data_dir>/default/segments. Use a bucket to survive the loss of the volume: docs/archive.md.
storage:
  type: local

sources:
  demo:
    verify: {type: none}
    on_verify_failure: accept_flag
    sinks: [{type: log}]
