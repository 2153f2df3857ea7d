import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, vi } from 'vitest';
import { lockRelay, relay } from '../../src/cli/commands/relay.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { signInvitation, writeLink } from '../../src/exchange/protocol/invitation.ts';
import { hosted, RUN } from '../coordinator/hosted.ts';

it('a relay can run in only one process at a time', () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'relay-lock-'));
  const unlock = lockRelay(folder, 'lisbon');
  expect(() => lockRelay(folder, 'lisbon')).toThrow(/relay lisbon of this run is already running.*another --name/s);
  unlock();
  lockRelay(folder, 'lisbon')();
  rmSync(folder, { recursive: true });
});

it('rejects a join code and asks for an invitation link', async () => {
  const options = { dataCache: 1, reconnectTimeout: 1, merges: 1 };
  const context = { json: false, runs: '', environment: {} };
  await expect(relay('navy-tern-81', options, context)).rejects.toThrow(/is a join code.*needs an invitation link/);
});

it.each([
  ['from another host: no link', false],
  ['from this host: its own link', true],
])('prints with an invitation %s', async (_, isRight) => {
  const run = await hosted({}, { islands: 1 });
  const folder = mkdtempSync(path.join(tmpdir(), 'relay-link-'));
  const foreign = { run: RUN, role: 'island', id: 'one', expiresAt: 2e9, uses: 1 } as const;
  const invitation = isRight ? await run.invite() : await signInvitation(foreign, await newIdentity());
  const place = { addresses: [`127.0.0.1:${run.server.port}`], run: RUN, secure: false, fingerprint: undefined };
  const printed: string[] = [];
  const stdout = vi.spyOn(process.stdout, 'write').mockImplementation((text) => printed.push(String(text)) > 0);
  try {
    const options = { name: 'lisbon', port: 0, state: folder, dataCache: 1, reconnectTimeout: 2, merges: 1 };
    const over = relay(writeLink({ ...place, invitation }), options, { json: true, runs: '', environment: {} });
    if (isRight) {
      await expect.poll(() => printed.join('')).toMatch(/"relay": "lisbon",\s+"link": "http/);
      await run.close();
    }
    await expect(over).rejects.toThrow(isRight ? /No coordinator answers/ : /refused this relay/);
    if (!isRight) await run.close();
    expect(printed).toHaveLength(isRight ? 1 : 0);
  } finally {
    stdout.mockRestore();
    rmSync(folder, { recursive: true });
  }
});
