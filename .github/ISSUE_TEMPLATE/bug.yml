name: Bug
description: Report something that does not work as the documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Please report vulnerabilities privately, as SECURITY.md explains.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we repeat it?
      description: Commands or requests that start from an empty data directory help most.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `vectord --version`.
    validations:
      required: true
  - type: dropdown
    id: setup
    attributes:
      label: How does vectord run?
      options: [One server, A cluster, A ledger, Inside a Go program]
  - type: textarea
    id: log
    attributes:
      label: Log
      description: For a cluster, add the output of `vectord cluster doctor`. Remove keys and private data.
      render: text
