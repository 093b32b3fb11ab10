# TLS from Envoy to the nodes. This file continues the cluster `weir` at the end of envoy.yaml, and so is used after it:
#   envoy --config-yaml "$(cat envoy.yaml envoy-tls.yaml)"
# The certificates are those of `weir certs --dir certs --client envoy`, relative to Envoy's working directory.
      transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            # The nodes accept only TLS 1.3, which Envoy does not offer by default. It would then send every call ungated.
            tls_params: { tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3 }
            alpn_protocols: [h2]
            tls_certificates:
              - certificate_chain: { filename: certs/envoy.crt }
                private_key: { filename: certs/envoy.key }
            validation_context:
              trusted_ca: { filename: certs/ca.crt }
              # Any node may answer at any address, but no other holder of a certificate.
              match_typed_subject_alt_names:
                - { san_type: DNS, matcher: { safe_regex: { regex: 'node-\d+\.weir' } } }
