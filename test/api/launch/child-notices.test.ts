import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, it } from 'vitest';
import { NOTICES_AS_JSON, readNotices } from '../../../src/api/launch/local/child-notices.ts';
import type { Notice } from '../../../src/util/notices.ts';

const urlOf = (file: string): string => JSON.stringify(new URL(`../../../src/cli/${file}`, import.meta.url).href);
const SCRIPT = `
  import { printNotice, tell } from ${urlOf('common/context.ts')};
  import { withStages } from ${urlOf('live/stages.ts')};
  tell('any words', 'training');
  tell('training from step 1');
  await withStages((_, notice) => printNotice(notice), async (onStage) => onStage('loading'));
  console.error('{"from": "a library"}');
`;

async function noticesOf(variables: NodeJS.ProcessEnv): Promise<readonly [Notice, boolean][]> {
  const child = spawn(process.execPath, ['--no-warnings', '--input-type=module', '--eval', SCRIPT], {
    env: { ...process.env, ...variables },
  });
  const read: [Notice, boolean][] = [];
  readNotices(child, (...args) => read.push(args));
  await once(child, 'close');
  return read;
}

it("gives a parent the codes of a child's notices, whatever their words", async () => {
  expect(await noticesOf(NOTICES_AS_JSON)).toEqual([
    [{ sentence: 'any words', code: 'training' }, false],
    [{ sentence: 'training from step 1' }, false],
    [{ sentence: 'loading', code: 'stage', prefix: expect.any(String) }, false],
    [{ sentence: '{"from": "a library"}' }, true],
  ]);
});

it('prints plain text for a user', async () => {
  expect((await noticesOf({})).slice(0, 3)).toEqual([
    [{ sentence: 'any words' }, true],
    [{ sentence: 'training from step 1' }, true],
    [{ sentence: expect.stringMatching(/^ +\d.* {2}loading$/) }, true],
  ]);
});
