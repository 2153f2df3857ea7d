/** `chat --serve`: offers a model to OpenAI clients until Ctrl-C. */
import { randomBytes } from 'node:crypto';
import { isIPv6 } from 'node:net';
import { hostname } from 'node:os';
import { faultText } from '../../coordinator/report/records.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import { type LocalModel, localOpenAiApi } from '../../host/openai/local-server.ts';
import { PREFIX } from '../../host/openai/wire.ts';
import { type CommandContext, print, printJson, stopSignal, tell, untilAborted } from '../common/context.ts';
import { listen } from '../common/listen.ts';

export interface EndpointOptions {
  readonly host?: string;
  readonly port?: number;
  readonly apiKey?: string;
}

const DEFAULT_PORT = 7_450;
const ALL_INTERFACES = ['0.0.0.0', '::'];

export async function serveModel(
  model: LocalModel,
  { host = '127.0.0.1', port, apiKey = `helio-${randomBytes(24).toString('base64url')}` }: EndpointOptions,
  context: CommandContext,
): Promise<number> {
  const signal = stopSignal();
  const api = localOpenAiApi(model, apiKey, (error, place) => tell(`${place}: ${faultText(error)}`));
  const server = await listen(api.app.fetch, { host, port, defaultPort: DEFAULT_PORT });
  const name = ALL_INTERFACES.includes(host) ? hostname() : isIPv6(host) ? `[${host}]` : host;
  const baseUrl = `http://${name}:${server.port}${PREFIX}`;
  if (context.json) printJson({ model: model.id, baseUrl, apiKey });
  else
    for (const [variable, value] of Object.entries({ OPENAI_BASE_URL: baseUrl, OPENAI_API_KEY: apiKey }))
      print(process.platform === 'win32' ? `$env:${variable} = "${value}"` : `export ${variable}=${value}`);
  if (!isLoopback(host)) tell('Connections are not encrypted: only a network that you trust should reach this port.');
  tell(`Set these variables for the client, and use the model "${model.id}". Press Ctrl-C to stop.`);
  await untilAborted(signal);
  server.close();
  api.close();
  return 0;
}
