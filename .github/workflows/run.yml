# Runs .ci/run on every change. For a tag, release.yml starts it.
name: run

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  run:
    uses: ./.github/workflows/parts.yml
    with:
      script: .ci/run
