# Runs .ci/nightly on the default branch each night. For a tag, release.yml starts it.
name: nightly

on:
  schedule:
    # Not on the hour, when GitHub is busiest and may drop a start.
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    uses: ./.github/workflows/parts.yml
    with:
      script: .ci/nightly
