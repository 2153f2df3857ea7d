/** Runs the CLI commands that its parent sends, all at the same time. Its argument is the CLI's `main` file. */
import '../../reuse-flags.ts';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

const main = process.argv[2]!;
const { runCommand } = await import(
  pathToFileURL(path.join(path.dirname(main), `run-command${path.extname(main)}`)).href
);

process.setMaxListeners(0);
process.on('disconnect', () => process.exit());
process.on('message', async ({ id, args }: { readonly id: number; readonly args: readonly string[] }) => {
  process.send!({ id, status: await runCommand([process.execPath, main, ...args]) });
});
