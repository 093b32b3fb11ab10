"""The hook in a real LiteLLM proxy. .ci/litellm installs that, and runs these tests."""
