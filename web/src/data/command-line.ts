/** Adapts a command to the host's installation: in a clone, the CLI runs as an npm script. */
export const localCommand = (command: string): string =>
  command.replace(/^heliotrope (?=\S)/, `${document.documentElement.dataset.command ?? 'heliotrope'} `);
