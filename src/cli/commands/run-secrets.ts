import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { runPublicKeyOf } from '../../coordinator/run-folder/run-key.ts';
import { isHosted, lockFolder } from '../../coordinator/run-folder/run-lock.ts';
import {
  findSecrets,
  missingSecrets,
  secretsInFolder,
  separateSecrets,
} from '../../coordinator/run-folder/run-secrets.ts';
import { separateStoreCredentials } from '../../coordinator/run-folder/stores.ts';
import { HelioError } from '../../util/errors.ts';
import { type CommandContext, print, printJson, tell } from '../common/context.ts';

/** Prints the folder that holds a run's secrets, after moving them out of a run folder of an older version. */
export async function runSecrets(run: string, context: CommandContext): Promise<number> {
  const folder = findRun(context.runs, run);
  const inside = secretsInFolder(folder);
  // The folder is a shared model, an exported archive, or a project folder with a run.yaml.
  if (inside.length === 0 && findSecrets(folder) === folder)
    throw new HelioError(
      'HELIO-1005',
      `${folder} has no secrets: no run has been hosted from it.`,
      'Name a run that `heliotrope runs` lists.',
    );
  if (inside.length > 0 && isHosted(folder))
    tell('the run folder holds private keys: do not share it. Stop the run and repeat this command to move them');
  else if (inside.length > 0) {
    const unlock = lockFolder(folder);
    try {
      separateSecrets(folder);
      separateStoreCredentials(folder);
      // Records the public key in the run folder.
      await runPublicKeyOf(folder);
    } finally {
      unlock();
    }
    tell(`moved out of the run folder: ${inside.join(', ')}`);
  }
  const secrets = findSecrets(folder);
  if (secrets === undefined) throw missingSecrets(folder);
  if (context.json) printJson({ folder, secrets });
  else print(secrets);
  return 0;
}
