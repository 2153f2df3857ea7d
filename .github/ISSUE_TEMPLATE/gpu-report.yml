name: GPU report
description: Tell us how Heliotrope runs on your GPU. A report without failures helps too.
title: "GPU report: "
body:
  - type: markdown
    attributes:
      value: |
        Close other programs that use the GPU, and run these commands. The second takes a few minutes.

        ```sh
        heliotrope pytorch install
        heliotrope doctor --gpu
        ```
  - type: textarea
    id: report
    attributes:
      label: Report
      description: >-
        Paste the file `heliotrope-gpu-….json` that the command wrote. It names your hardware, driver and
        operating system, and holds no keys, tokens or location.
      render: json
    validations:
      required: true
  - type: textarea
    id: observations
    attributes:
      label: Anything else
      description: If a real run failed, name its model and paste the error. Remove any invitation link.
