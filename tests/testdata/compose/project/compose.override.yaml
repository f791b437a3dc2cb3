services:
  variables:
    environment: [MERGED=override]
    command: one "two words" 'a $$b' c\ d
    working_dir: !reset null
