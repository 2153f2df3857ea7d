/**
 * The entry point of an archive's "Open Heliotrope" and "Uninstall Heliotrope" (scripts/build/launchers.mjs), with the
 * argument `open` or `uninstall`.
 * Archives of every version start the installed copy's file by this path, with `open`.
 */
import { asHelioError } from '../../api/known-error.ts';
import { showMessage } from './desktop.ts';
import { open } from './open.ts';
import { uninstall } from './uninstall.ts';

try {
  if (process.argv[2] === 'uninstall') await showMessage(await uninstall(process.env));
  else process.exitCode = await open(process.env);
} catch (error) {
  const known = asHelioError(error);
  await showMessage(known === undefined ? `Heliotrope failed: ${String(error)}` : `${known.what}\n${known.remedy}`);
  process.exitCode = 1;
}
