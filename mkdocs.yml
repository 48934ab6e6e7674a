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

not_in_nav: |
  /docs/reference/json.md

nav:
  - Getting started:
      - Overview: README.md
      - docs/tour.md
      - docs/coming-from.md
      - docs/evidence.md
      - docs/upgrade.md
      - CHANGELOG.md
  - Programming:
      - docs/client.md
      - docs/jobs.md
      - docs/recipes.md
      - docs/django.md
      - docs/fastapi.md
      - docs/history.md
      - docs/node.md
      - docs/zeromq.md
      - docs/etcd.md
      - examples/README.md
  - Library:
      - docs/library.md
      - docs/reference/raft.md
  - Operations:
      - docs/deployment.md
      - docs/containers.md
      - docs/members.md
      - docs/security.md
      - docs/backup.md
      - docs/restore.md
      - docs/performance.md
      - docs/limits.md
      - docs/operations.md
  - Reference:
      - docs/cli.md
      - docs/configuration.md
      - docs/reference/chart.md
      - docs/reference/metrics.md
      - docs/reference/exit-codes.md
      - The Python client:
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
      - docs/reference/recipes.md
      - docs/reference/actors.md
      - docs/recipes/keys.md
      - docs/protocol.md
      - docs/disk.md
      - bench/README.md
  - Contributing:
      - CONTRIBUTING.md
      - docs/architecture.md
      - docs/decisions.md
      - docs/testing.md
      - tests/README.md
      - tests/unit/interaction/README.md
      - tests/lab/campaigns/qualify/README.md
      - SECURITY.md
