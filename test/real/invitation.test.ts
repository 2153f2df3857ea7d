import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import type { MachineList } from '../../src/api/schemas/machines.ts';
import { scratch } from '../e2e/command.ts';
import { startCommunity } from '../host/community/server.ts';
import { startProvider, TIMEOUT_MS } from '../web/home-page.ts';
import { earnWithInvitation, inviteMachine } from '../web/invitation-path.ts';

it.skipIf(findChromium() === undefined)(
  "a homeowner goes from a community's invitation to a paid round with only a browser",
  { timeout: 3 * TIMEOUT_MS },
  async () => {
    await buildWeb();
    const server = await startCommunity({ providers: 'approved' });
    onTestFinished(() => server.close());
    const provider = await startProvider(['--port', '0', '--threads', '1'], scratch());
    await earnWithInvitation(server, provider.link, await inviteMachine(server));
    expect(await server.operator.ask<MachineList>('GET', '/v1/operator/machines')).toMatchObject({
      machines: [{ name: 'Home PC', state: 'approved' }],
      invitations: [],
    });
  },
);
