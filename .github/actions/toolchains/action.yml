name: Toolchains
description: Selects Java, Python, Node and a C compiler. rustup and Go download the versions that the project's files name.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@d1374f8ac74474200d16ef8ecee22c7ae7a51880 # v6.3.0
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
      with:
        node-version: 26
    # The default compiler of Ubuntu 24.04 does not know C23, in which two test libraries are written.
    - run: sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
      shell: bash
