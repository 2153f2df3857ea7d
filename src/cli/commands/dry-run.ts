import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import path from 'node:path';
import { type FirstRound, trainFirstRound } from '../../island/node/federation/dry-run.ts';
import { readModel } from '../../island/node/federation/read-terms.ts';
import { writeSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { isQuestion } from '../../protocol/run-file/job.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { bytes, count } from '../../util/format.ts';
import { json, sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, stopSignal } from '../common/context.ts';
import { type PreviewOptions, previewConnection, previewIdentity } from '../common/run-preview.ts';

export interface DryRunOptions extends PreviewOptions {
  readonly data: readonly string[];
  readonly out: string;
  readonly threads?: number;
}

/** `site dry-run`: trains the site's first round and saves the update for review instead of uploading it. */
export async function dryRun(options: DryRunOptions, context: CommandContext): Promise<number> {
  const identity = await previewIdentity(options, context);
  const offer = await readModel(identity, previewConnection(options, identity.say), stopSignal());
  if (offer === undefined) return 130;
  if (isQuestion(offer.job))
    throw new HelioError(
      'HELIO-1006',
      'This run is a federated query and trains no model.',
      'To see the exact values that this site would upload: heliotrope site review LINK --data FILE',
    );
  const files = options.data.map((file) => path.resolve(file));
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-dry-run-'));
  try {
    const round = await trainFirstRound(offer, options.name, files, scratch, options.threads ?? availableParallelism());
    const written = writeRound(round, options.out);
    if (context.json) printJson({ steps: round.steps, tokens: round.tokens, loss: round.loss, files: written });
    else for (const line of linesOf(round, options.out)) print(sanitized(line));
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return 0;
}

function writeRound({ sent, update }: FirstRound, folder: string): readonly string[] {
  makeFolder(folder);
  const at = (name: string): string => path.join(folder, name);
  const updates = sent.map((_, i) => (sent.length === 1 ? 'update.bin' : `update-${i}.bin`));
  for (const [i, { payload }] of sent.entries()) writeFileAtomic(at(updates[i]!), payload);
  const messages = sent.flatMap(({ content, shares }) => [content, ...(shares === undefined ? [] : [shares])]);
  writeFileAtomic(at('messages.json'), `${json(messages, 2)}\n`);
  writeSafetensors(at('moved.safetensors'), update);
  return [...updates, 'messages.json', 'moved.safetensors'].map(at);
}

function linesOf({ steps, loss, sent }: FirstRound, folder: string): readonly string[] {
  const size = sent.reduce((sum, { payload }) => sum + payload.length, 0);
  const isMasked = sent.some(({ shares }) => shares !== undefined);
  return [
    `Trained ${count(steps, 'step')} on your data here: the loss went from ${loss[0].toFixed(4)} to ${loss[1].toFixed(4)}. Nothing was sent.`,
    '',
    `In ${folder}:`,
    `  update*.bin         the exact upload of one round: ${bytes(size)}${isMasked ? ', hidden by masks' : ''}`,
    '  messages.json       the metadata that would be sent with it',
    `  moved.safetensors   the change of each parameter: ${isMasked ? 'hidden by the masks, and never uploaded' : 'WHAT THE HOST CAN READ in update.bin'}`,
  ];
}
