import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { invite } from '../../src/cli/commands/invite.ts';
import { status } from '../../src/cli/commands/status.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { signInvitation, writeLink } from '../../src/exchange/protocol/invitation.ts';
import { hostFolder, writeHostAddress } from '../../src/host/listener/host-address.ts';

/** A mock host that has no local runs and gives a fixed response for runs on other hosts. */
async function hostThatSays(code: number, answer: object) {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-other-'));
  const asked: string[] = [];
  const server = createServer((request, response) => {
    let body = '';
    request.on('data', (data) => {
      body += data;
    });
    request.on('end', () => {
      asked.push(`${request.method} ${request.url} ${body}`.trim());
      response.writeHead(code).end(JSON.stringify(answer));
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => {
    server.close();
    rmSync(runs, { recursive: true });
  });
  const listens = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  writeHostAddress(hostFolder(runs), { listens, secure: false, certificate: null });
  return { asked, context: { json: false, runs, environment: {} } };
}

it('invites islands to a run on another host, which creates the link', async () => {
  const terms = { run: 'x-0123abcd', role: 'island', id: 'abc', uses: 5, expiresAt: 2_000_000_000 } as const;
  const invitation = await signInvitation(terms, await newIdentity());
  const link = writeLink({ addresses: ['b:1'], run: 'x', secure: false, fingerprint: undefined, invitation });
  const { asked, context } = await hostThatSays(200, { link });
  const printed = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  expect(await invite('x', { role: 'island', uses: 5, expires: 3_600 }, context)).toBe(0);
  expect(printed.mock.calls).toEqual([[`heliotrope join '${link}'\n`]]);
  expect(asked).toEqual(['POST /v1/runs/x/invitations {"uses":5,"expiresS":3600}']);
});

it('explains that the invitations of a remote run are listed on its own host', async () => {
  const { context } = await hostThatSays(200, {});
  await expect(invite('x', { role: 'island', uses: 1, list: true }, context)).rejects.toThrow(/runs on another host/);
});

it('reports that a run is failing over, instead of reporting it as missing', async () => {
  const detail = 'The run x has no host at this moment: another one takes it within seconds.';
  const { context } = await hostThatSays(503, { code: 'HELIO-3005', detail, remedy: 'Ask again then.' });
  await expect(status('x', context)).rejects.toThrow(detail);
});

it('reports a missing run if no host has it', async () => {
  const { context } = await hostThatSays(404, { code: 'HELIO-1005', detail: 'There is no run x.' });
  await expect(status('x', context)).rejects.toThrow(/There is no run x \(looked in/);
});
