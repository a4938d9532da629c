# dev/docs/build.sh builds the site. MkDocs does not allow this file inside docs.
site_name: Quorate
site_description: Replicated, durable state for JVM programs
docs_dir: ../../docs
site_dir: ../../target/site
use_directory_urls: false
strict: true
hooks: [hooks.py]

validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}
# The hook adds the files outside docs that pages link to.
not_in_nav: /repository/

theme:
  name: material
  font: false
  icon: {logo: material/vote}
  features:
    - content.code.copy
    - content.tabs.link
    - navigation.footer
    - navigation.tabs
    - navigation.top
    - search.highlight
    - toc.follow
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: teal, accent: teal}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal, accent: teal}
extra: {generator: false}
extra_css: [site.css]

plugins:
  # Names such as session-ms and DATA_DIR stay whole: their parts are too common to find anything.
  - search: {separator: '[\s,:;!?=\[\](){}"`/]+|\.(?!\d)'}

markdown_extensions:
  - tables
  - sane_lists
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}

nav:
  - Start:
      - Overview: README.md
      - getting-started.md
      - first-state-machine.md
      - installation.md
      - comparison.md
  - Concepts:
      - guarantees.md
      - clients.md
      - partitions.md
      - groups.md
      - glossary.md
  - Guides:
      - Data:
          - keys.md
          - distributed-data.md
          - logs.md
      - Coordination:
          - locks.md
          - queues.md
      - Your own state:
          - state-machines.md
          - queries.md
          - recipes.md
          - changing-a-reducer.md
          - replay.md
          - from-fluree-raft.md
      - Your application:
          - java.md
          - spring-boot.md
          - shedlock.md
          - clojure.md
          - core-async.md
          - http-api.md
          - embedding-http.md
          - testing.md
  - Operate:
      - deployment.md
      - configuration.md
      - security.md
      - operations.md
      - monitoring.md
      - console.md
      - cli.md
      - storage.md
      - memory.md
      - upgrading.md
      - old-data.md
      - load-testing.md
  - Reference:
      - reference/settings.md
      - reference/routes.md
      - reference/commands.md
      - reference/metrics.md
      - reference/clojure.md
      - Java API: javadoc/index.html
      - Concepts:
          - reference/guarantee-details.md
          - reference/client-details.md
          - reference/partition-details.md
      - Programming:
          - reference/key-details.md
          - reference/data-details.md
          - reference/log-details.md
          - reference/lock-details.md
          - reference/job-details.md
          - reference/schedule-details.md
          - reference/state-machine-details.md
          - reference/java-details.md
          - reference/spring-details.md
          - reference/http-details.md
      - Operations:
          - reference/server-details.md
          - reference/cluster-details.md
          - reference/recovery-details.md
          - reference/storage-details.md
          - reference/memory-details.md
          - reference/security-details.md
          - reference/audit-log.md
          - reference/status.md
      - errors.md
      - limits.md
      - known-issues.md
      - platforms.md
      - Changelog: repository/CHANGELOG.md
  - Internals:
      - Architecture: repository/ARCHITECTURE.md
      - formats.md
      - benchmarks.md
      - benchmark-results.md
      - Tests: repository/tests/README.md
      - Contributing: repository/CONTRIBUTING.md
      - publishing.md
