name: Prepare
description: Gives a runner what the Makefile needs.

inputs:
  python:
    description: The version of Python.
    default: "3.11"

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: ${{ inputs.python }}
    - uses: actions/setup-node@v6
      with:
        node-version: 20  # the lowest that the npm package supports
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Let make use this Python
      shell: bash
      run: echo "PYTHON=$(command -v python${{ inputs.python }})" >> "$GITHUB_ENV"
    - name: Allow the namespaces in which the lab runs its hosts
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
