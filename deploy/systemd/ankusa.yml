# A starting point: one unauthenticated source on loopback, whose hooks are written to the log. `ankusa init` generates a
# configuration for a provider, and /usr/share/doc/ankusa/config/reference.yml documents every key.

node:
  data_dir: /var/lib/ankusa

http:
  ip: 127.0.0.1

archive:
  retention_days: 30

sources:
  demo:
    verify: {type: none}
    sinks: [{type: log}]
