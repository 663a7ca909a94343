# The manual as a site: `mkdocs serve` shows it, and `mkdocs build` writes it to build-site.
site_name: Trilith
site_dir: build-site
strict: true
use_directory_urls: false
hooks: [scripts/site/hooks.py]
plugins:
  - search:
      separator: '\W+'
extra_css: [site.css]
markdown_extensions:
  - toc:
      permalink: true
theme:
  name: material
  custom_dir: scripts/site/theme
  font: false # Fonts would be loaded from another server.
  logo: logo.svg
  favicon: logo.svg
  features: [content.code.copy, navigation.tabs]
nav:
  - Start:
      - Home: README.md
      - Tutorial: tutorial.md
      - FAQ: faq.md
  - Guides for programs:
      - Python: python.md
      - JavaScript: javascript.md
      - Go and Java: go-java.md
      - Examples, and C: source/examples/README.md
      - Rules of all libraries: libraries.md
      - Watches, locks and leases: watches.md
      - From Git to every host: delivery.md
      - Versions of keys: versions.md
      - Importing files: import.md
      - etcd's API: etcd.md
  - Guides for operators:
      - Production checklist: operations/checklist.md
      - Hardware: operations/hardware.md
      - Archive or Debian package: operations/install.md
      - Containers: operations/containers.md
      - Kubernetes: operations/kubernetes.md
      - Platforms and building: operations/platforms.md
      - Configuration: operations/configure.md
      - Security: security.md
      - Tokens and passwords: tokens.md
      - Certificates: certificates.md
      - Monitoring: operations/monitor.md
      - Backing up: operations/backup.md
      - Restoring and undeleting: operations/restore.md
      - Disaster recovery: operations/disaster-recovery.md
      - Moving from etcd, and back: etcd-migration.md
      - Restarts and upgrades: operations/upgrade.md
      - Adding and replacing nodes: operations/members.md
      - Autoscaling groups: operations/autoscaling.md
      - Capacity: operations/capacity.md
      - Sharding: sharding.md
      - Troubleshooting: operations/troubleshoot.md
  - Reference:
      - HTTP API: api.md
      - Administration API: admin-api.md
      - Differences from etcd: etcd-differences.md
      - Older APIs: older-apis.md
      - trilith(1): trilith.1.md
      - trilithd(8): trilithd.8.md
      - Limits: limits.md
      - Compatibility: compatibility.md
      - Glossary: glossary.md
  - Explanations:
      - Guarantees: guarantees.md
      - Threat model: threat-model.md
      - Performance: performance.md
      - Experiments with Raft: experiments.md
  - Development:
      - Contributing: source/CONTRIBUTING.md
      - Architecture: architecture.md
      - Design decisions: design.md
      - style.md
      - debugging.md
      - How it is tested: correctness.md
      - testing/simulator.md
      - testing/system-tests.md
      - testing/integration.md
      - testing/crash-points.md
      - testing/tools.md
