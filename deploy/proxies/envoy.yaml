# Envoy in front of a provider, with Weir as its rate limit service. docs/guides/proxies.md explains it.
# The addresses are those of `weir dev`. To try it: envoy -c envoy.yaml
# If the nodes have TLS, append envoy-tls.yaml. Without it, every call is sent ungated.

admin:
  address: { socket_address: { address: 127.0.0.1, port_value: 9901 } }

layered_runtime:
  layers:
    - name: static
      static_layer:
        # Allows %...% in a descriptor_value.
        envoy.reloadable_features.enable_formatter_for_ratelimit_action_descriptor_value: true

static_resources:
  listeners:
    - name: gateway
      address: { socket_address: { address: 127.0.0.1, port_value: 8080 } }
      # A JSON response is held in this buffer while its usage is read.
      per_connection_buffer_limit_bytes: 33554432
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: gateway
                # As long as the route's timeout. The default would cut off a model that thinks for five minutes.
                stream_idle_timeout: 600s
                route_config:
                  virtual_hosts:
                    - name: provider
                      domains: ["*"]
                      routes:
                        # Without a retry_policy, because each call to the provider needs its own grant.
                        - match: { prefix: / }
                          route: { cluster: provider, timeout: 600s }
                          # Most SDKs ask for a compressed response, whose usage could not be read.
                          request_headers_to_remove: [accept-encoding]

                # Envoy answers every refusal with 429. These restore the statuses that mean something else.
                local_reply_config:
                  mappers:
                    - status_code: 400
                      filter:
                        metadata_filter:
                          match_if_key_not_found: false
                          matcher: { filter: envoy.filters.http.ratelimit, path: [{ key: status }], value: { string_match: { exact: "400" } } }
                    - status_code: 402
                      filter:
                        metadata_filter:
                          match_if_key_not_found: false
                          matcher: { filter: envoy.filters.http.ratelimit, path: [{ key: status }], value: { string_match: { exact: "402" } } }
                    - status_code: 422
                      filter:
                        metadata_filter:
                          match_if_key_not_found: false
                          matcher: { filter: envoy.filters.http.ratelimit, path: [{ key: status }], value: { string_match: { exact: "422" } } }
                    - status_code: 503
                      filter:
                        metadata_filter:
                          match_if_key_not_found: false
                          matcher:
                            filter: envoy.filters.http.ratelimit
                            path: [{ key: status }]
                            value: { string_match: { safe_regex: { regex: "40[134]|5.." } } }

                http_filters:
                  # Your authentication goes here. It must set x-tenant, which a user could otherwise choose.

                  # Keeps a flood away from the nodes: 1,000 calls a second for each Envoy. It knows no tenants, so set it well
                  # above your caps, and below what the nodes can decide.
                  - name: flood
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
                      stat_prefix: flood
                      token_bucket: { max_tokens: 1000, tokens_per_fill: 1000, fill_interval: 1s }
                      filter_enabled: { default_value: { numerator: 100 } }
                      filter_enforced: { default_value: { numerator: 100 } }
                      status: { code: ServiceUnavailable }
                      response_headers_to_add: [{ header: { key: retry-after, value: "1" } }]
                  - name: weir
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
                      domain: weir
                      # Room for wait_ms twice, since a wait begins anew if its node dies.
                      timeout: 5s
                      # Sends a call for which no node has answered in time. That gives up the cap if the nodes are down, and
                      # also if they or Envoy are so overloaded that answers are late. With true, such a call gets a 500.
                      failure_mode_deny: false
                      rate_limit_service: &nodes
                        transport_api_version: V3
                        grpc_service:
                          envoy_grpc: { cluster_name: weir }
                          # With access control:
                          # initial_metadata: [{ key: authorization, value: Bearer TOKEN }]
                          retry_policy:
                            # A node's refusal for overload is none of these, so it is not repeated at another node.
                            retry_on: connect-failure,reset,unavailable
                            num_retries: 2
                            # Envoy also takes max_interval as the timeout of each try, so it must not be below the one above.
                            retry_back_off: { base_interval: 0.002s, max_interval: 10s }
                            host_selection_retry_max_attempts: 5
                            retry_host_predicate:
                              - name: envoy.retry_host_predicates.previous_hosts
                                typed_config:
                                  "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                      rate_limits:
                        # The call. Envoy leaves out a descriptor that lacks a value, so each header needs a default.
                        - actions: &call
                            - generic_key: { descriptor_key: target, descriptor_value: demo/chat }
                            - generic_key: { descriptor_key: tenant, descriptor_value: "%REQ(x-tenant)%", default_value: default }
                            - generic_key: { descriptor_key: priority, descriptor_value: interactive }
                            - generic_key: { descriptor_key: cost.requests, descriptor_value: "1" }
                            - generic_key: { descriptor_key: cost.tokens, descriptor_value: "1" }
                            - generic_key: { descriptor_key: cost_max.tokens, descriptor_value: "4000" }
                            # For prices by model, input and output, add these, so that a spent budget refuses the call:
                            # - generic_key: { descriptor_key: label.model, descriptor_value: MODEL }
                            # - generic_key: { descriptor_key: cost.input_tokens, descriptor_value: "1" }
                            # - generic_key: { descriptor_key: cost_max.input_tokens, descriptor_value: "3000" }
                            # - generic_key: { descriptor_key: cost_max.output_tokens, descriptor_value: "1000" }
                            - generic_key: { descriptor_key: wait_ms, descriptor_value: "2000" }
                  # Tells the end of a call. A refused call never gets to this filter, and so costs the nodes no second request.
                  - name: weir-end
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
                      domain: weir
                      timeout: 5s
                      rate_limit_service: *nodes
                      rate_limits:
                        # The call is repeated, so that it can be charged if it was sent without a grant.
                        - apply_on_stream_done: true
                          actions: *call
                        - apply_on_stream_done: true
                          actions:
                            - generic_key:
                                descriptor_key: grant
                                descriptor_value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:grant)%"
                                default_value: none
                            - generic_key: { descriptor_key: attempts, descriptor_value: "%UPSTREAM_REQUEST_ATTEMPT_COUNT%", default_value: "0" }
                            - generic_key: { descriptor_key: status, descriptor_value: "%RESPONSE_CODE%", default_value: "0" }
                        # Some endpoints have prices of their own. By now the host is the one that the provider was sent.
                        - apply_on_stream_done: true
                          actions: [{ generic_key: { descriptor_key: host, descriptor_value: "%REQ(:authority)%" } }]
                        - apply_on_stream_done: true
                          actions:
                            - header_value_match:
                                descriptor_key: path
                                # Without the query, which may hold a key.
                                descriptor_value: "%PATH(NQ:PATH)%"
                                # Other bytes could make the whole request unreadable.
                                headers: [{ name: ":path", string_match: { safe_regex: { regex: "[!-~]*" } } }]
                        # What a response may lack has a descriptor of its own.
                        - apply_on_stream_done: true
                          actions: [{ generic_key: { descriptor_key: actual.tokens, descriptor_value: "%DYNAMIC_METADATA(provider:tokens)%" } }]
                        - apply_on_stream_done: true
                          actions: [{ generic_key: { descriptor_key: actual.input_tokens, descriptor_value: "%DYNAMIC_METADATA(provider:input)%" } }]
                        - apply_on_stream_done: true
                          actions: [{ generic_key: { descriptor_key: actual.output_tokens, descriptor_value: "%DYNAMIC_METADATA(provider:output)%" } }]
                        - apply_on_stream_done: true
                          actions: [{ generic_key: { descriptor_key: header.retry-after, descriptor_value: "%DYNAMIC_METADATA(provider:retry-after)%" } }]
                  # A descriptor_value cannot read the response, so these two copy parts of it.
                  - name: headers
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
                      response_rules:
                        - { header: retry-after, on_header_present: { metadata_namespace: provider, key: retry-after } }
                  - name: usage
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.json_to_metadata.v3.JsonToMetadata
                      response_rules:
                        # The default leaves out a type with a charset.
                        allow_content_types_regex: { regex: "(?i)application/json *(;.*)?" }
                        rules:
                          - selectors: [{ key: usage }, { key: total_tokens }]
                            on_present: { metadata_namespace: provider, key: tokens, type: STRING }
                          - selectors: [{ key: usage }, { key: prompt_tokens }]
                            on_present: { metadata_namespace: provider, key: input, type: STRING }
                          - selectors: [{ key: usage }, { key: completion_tokens }]
                            on_present: { metadata_namespace: provider, key: output, type: STRING }
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router

  clusters:
    - name: provider
      # By default, calls beyond 1,024 running ones would wait or fail after they have been admitted.
      circuit_breakers:
        thresholds: [{ max_connections: 1000000, max_requests: 1000000, max_pending_requests: 1000000 }]
      load_assignment:
        cluster_name: provider
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7500 } } }

    # Stays last in this file, since envoy-tls.yaml continues it.
    - name: weir
      connect_timeout: 0.5s
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options:
              # Ends the connection to a node that hangs, in time for its calls to be asked for and to wait at another.
              connection_keepalive: { interval: 0.5s, timeout: 2s }
      # A request beyond these bounds would fail open, and by default they allow 1,024 waiting calls and 3 retries.
      circuit_breakers:
        thresholds: [{ max_requests: 1000000, max_pending_requests: 1000000, max_retries: 1000000 }]
      health_checks:
        - grpc_health_check: { service_name: envoy.service.ratelimit.v3.RateLimitService }
          interval: 1s
          no_traffic_interval: 1s
          timeout: 1s
          # With more, a dead leader would still count as healthy while the others elect, and get all calls.
          unhealthy_threshold: 1
          healthy_threshold: 1
      # While no node is healthy, all are asked, and answer by their outage mode.
      common_lb_config: { healthy_panic_threshold: { value: 1 } }
      load_assignment:
        cluster_name: weir
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7400 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7410 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7420 } } }
