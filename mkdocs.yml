# The site of the documentation: `make docs`.
# build/pages has links to the Markdown files, in the folders of the repository, so that their links work here, too.
site_name: Assent
site_description: Coordination service and replicated key-value store in Python
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false  # the pages can be read without a web server; the search needs one
exclude_docs: |
  *.py
  requirements.txt
hooks: [docs/hooks.py]

theme:
  name: material
  font: false  # no request to another host
  features: [navigation.tabs, navigation.top, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light}
extra:
  generator: false

markdown_extensions:
  - tables
  - admonition
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            docstring_style: null
            docstring_section_style: list
            filters: ["!^_", "!^lowlevel$"]
            heading_level: 2
            inherited_members: true
            merge_init_into_class: true  # the arguments of a class
            members_order: source
            separate_signature: true
            show_root_heading: false
            show_root_toc_entry: false
            show_source: false
            show_overloads: false
            show_signature_annotations: true
            show_bases: false

validation:
  nav: {omitted_files: warn, not_found: warn}
  links: {not_found: warn, anchors: warn, unrecognized_links: warn, absolute_links: warn}

nav:
  - Getting started:
      - Overview: README.md
      - docs/tour.md
      - docs/tutorial.md
      - docs/windows.md
      - docs/coming-from.md
      - docs/evidence.md
      - docs/compatibility.md
  - Programming:
      - docs/client.md
      - docs/django.md
      - docs/fastapi.md
      - Recipes:
          - docs/recipes.md
          - docs/recipes/locks.md
          - docs/recipes/queues.md
          - docs/recipes/schedules.md
          - docs/recipes/celery.md
          - docs/recipes/groups.md
          - docs/recipes/cache.md
          - docs/recipes/settings.md
      - docs/history.md
      - docs/node.md
      - docs/zeromq.md
      - docs/etcd.md
      - examples/README.md
  - Library:
      - docs/library.md
      - docs/library-releases.md
      - docs/library-deployment.md
      - docs/actors.md
  - Operations:
      - docs/three-machines.md
      - docs/deployment.md
      - docs/containers.md
      - docs/one-address.md
      - docs/members.md
      - docs/security.md
      - docs/backup.md
      - docs/restore.md
      - docs/second-site.md
      - docs/move.md
      - docs/performance.md
      - docs/limits.md
      - docs/web-ui.md
      - docs/upgrade.md
  - Troubleshooting: docs/operations.md
  - Reference:
      - docs/cli.md
      - docs/configuration.md
      - docs/reference/alarms.md
      - docs/reference/metrics.md
      - docs/reference/exit-codes.md
      - Python:
          - The client:
              - docs/reference/client.md
              - docs/reference/client/blocking.md
              - docs/reference/client/asyncio.md
              - docs/reference/client/locks.md
              - docs/reference/client/transactions.md
              - docs/reference/client/watches.md
              - docs/reference/client/history.md
              - docs/reference/client/results.md
              - docs/reference/client/administration.md
              - docs/reference/client/errors.md
              - docs/reference/client/testing.md
          - docs/reference/client-cases.md
          - docs/reference/recipes.md
          - docs/reference/classes.md
          - docs/reference/raft.md
          - docs/reference/actors.md
      - docs/recipes/keys.md
      - docs/reference/members.md
      - docs/reference/archive.md
      - docs/reference/security.md
      - docs/reference/limits.md
      - docs/reference/chart.md
      - docs/reference/clocks.md
      - docs/reference/history.md
      - docs/reference/files.md
      - docs/reference/etcd.md
      - docs/reference/json.md
      - docs/protocol.md
      - bench/README.md
      - CHANGELOG.md
  - Contributing:
      - CONTRIBUTING.md
      - docs/architecture.md
      - docs/client-engine.md
      - docs/extending.md
      - docs/departures.md
      - docs/disk.md
      - docs/reference/formats.md
      - docs/testing.md
      - docs/campaigns.md
      - tests/README.md
      - docs/releasing.md
      - SECURITY.md
      - tests/interaction/README.md
      - Decisions:
          - docs/decisions/README.md
          - docs/decisions/0001-one-core-one-owner.md
          - docs/decisions/0002-one-loop-per-process.md
          - docs/decisions/0003-sync-once-per-turn.md
          - docs/decisions/0004-opaque-entries.md
          - docs/decisions/0005-crash-on-the-unexpected.md
          - docs/decisions/0006-watch-as-history-then-stream.md
          - docs/decisions/0018-what-nobody-waits-for-comes-later.md
          - docs/decisions/0019-restore-raises-to-the-time.md
          - docs/decisions/0021-save-work-never-wait.md
          - docs/decisions/0022-stamps-in-runs.md
          - docs/decisions/0023-the-archive-is-the-log.md
          - docs/decisions/0024-one-cluster-version.md
          - docs/decisions/0025-channels-are-connections.md
          - docs/decisions/0026-all-founders-or-none.md
          - docs/decisions/0027-no-compiled-build.md
          - docs/decisions/0028-the-version-of-etcd.md
          - docs/decisions/0029-subscriptions-in-a-thread.md
          - docs/decisions/0030-marks-and-labels.md
          - docs/decisions/0031-envelopes-and-values.md
          - docs/decisions/0032-own-http2-and-protobuf.md
          - docs/decisions/0033-an-import-hook-for-namesakes.md
          - docs/decisions/0034-locks-and-the-call-stack.md
          - docs/decisions/0035-a-grace-moves-no-end.md
          - docs/decisions/0036-a-class-keeps-its-past.md
          - docs/decisions/0037-the-node-waits-for-a-lock.md
          - docs/decisions/0038-the-node-decides-a-recipe.md
