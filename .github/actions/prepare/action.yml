name: Prepare
description: Gives a runner what the Makefile needs.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Allow the namespaces in which the lab runs its hosts
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
