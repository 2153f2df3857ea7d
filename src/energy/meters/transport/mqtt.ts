import type { MqttClient } from 'mqtt';
import { HelioError } from '../../../util/errors.ts';
import { MissingValue, meterRefused, meterTimeout, unreachable, unusableResponse, within } from '../core/fault.ts';
import { numberInText, termsOf } from '../template/evaluate.ts';
import type { TemplateOf, TermOf } from '../template/schema.ts';
import type { Transport } from './transport.ts';

const MAX_PAYLOAD_BYTES = 100_000;
/** Bad user name or password; not authorized (MQTT 3.1.1 §3.2.2.3, and their numbers in MQTT 5). */
const DENIED = new Set([4, 5, 134, 135]);

/** Topics arrive in a burst after subscribing. An optional topic is absent once no new topic has come for this long. */
const SETTLE_MS = 1_000;

interface Message {
  readonly text: string;
  readonly atMs: number;
}

/**
 * Reads a device's topics from an MQTT broker over a persistent connection. A poll uses the latest message of each
 * topic, waiting for the first if necessary. Messages older than `staleAfterS` are rejected, because the device may be
 * offline while the broker is up. A retained message is timestamped on arrival.
 */
export function openMqtt(template: TemplateOf<'mqtt'>, clock: () => number): Transport<TermOf<'mqtt'>> {
  const { name, url, user, password, keepAlive } = template;
  const timeoutMs = template.timeoutS * 1_000;
  const topics = topicsOf(template);
  const last = new Map<string, Message>();
  const waiting = new Map<string, Set<() => void>>();
  let client: MqttClient | undefined;
  /** Monotonic time at which the latest new topic arrived. */
  let newTopicMs = 0;
  let keepAliveTimer: NodeJS.Timeout | undefined;

  const drop = (): void => {
    clearInterval(keepAliveTimer);
    client?.end(true);
    client = undefined;
    last.clear();
  };

  const open = async (): Promise<MqttClient> => {
    if (!URL.canParse(url) || !/^(mqtts?|wss?):$/.test(new URL(url).protocol))
      throw new HelioError(
        'HELIO-6103',
        `${name}: ${url} is not an MQTT broker address.`,
        'Use the form mqtt://HOST:1883.',
      );
    const { connect } = (await import('mqtt')).default;
    // No automatic reconnect: MeterSet controls retries.
    const opening = connect(url, {
      reconnectPeriod: 0,
      connectTimeout: timeoutMs,
      ...(user === undefined ? {} : { username: user }),
      ...(password === undefined ? {} : { password }),
      ...(String(template.selfSigned) === 'true' ? { rejectUnauthorized: false } : {}),
    });
    client = opening;
    const { promise: connected, resolve, reject } = Promise.withResolvers<void>();
    opening.once('connect', () => resolve());
    opening.on('error', reject);
    opening.on('close', () => {
      reject(new Error('it closed the connection'));
      if (client === opening) drop();
    });
    opening.on('message', (topic, payload) => {
      if (payload.length > MAX_PAYLOAD_BYTES || !topics.has(topic)) return;
      if (!last.has(topic)) newTopicMs = performance.now();
      last.set(topic, { text: payload.toString('utf8'), atMs: clock() });
      for (const wake of waiting.get(topic) ?? []) wake();
    });
    try {
      await within(connected, timeoutMs, () => meterTimeout(name, hostOf(url), 'accept a connection', timeoutMs));
      await within(opening.subscribeAsync([...topics]), timeoutMs, () =>
        meterTimeout(name, hostOf(url), 'subscribe', timeoutMs),
      );
    } catch (error) {
      drop();
      const { code } = error as { code?: unknown };
      throw typeof code === 'number' && DENIED.has(code)
        ? meterRefused(name, hostOf(url), (error as Error).message, 'Check user and password of the broker.')
        : unreachable(name, hostOf(url), error);
    }
    if (keepAlive !== undefined) {
      const publish = (): void => void opening.publish(keepAlive.topic, keepAlive.payload);
      publish();
      keepAliveTimer = setInterval(publish, keepAlive.everyS * 1_000);
      keepAliveTimer.unref();
    }
    return opening;
  };

  const firstOf = async (topic: string, until: number): Promise<Message> => {
    const there = last.get(topic);
    if (there !== undefined) return there;
    const { promise, resolve } = Promise.withResolvers<void>();
    const wakes = waiting.get(topic) ?? new Set();
    waiting.set(topic, wakes.add(resolve));
    try {
      await within(
        promise,
        Math.max(0, until - performance.now()),
        () =>
          new MissingValue(
            name,
            `no message arrived on ${topic} within ${template.timeoutS} s`,
            'Check the topic (mosquitto_sub -v -t "#" lists all), and that the device publishes it.',
          ),
      );
    } finally {
      wakes.delete(resolve);
    }
    return last.get(topic)!;
  };

  /** Waits for a topic's first message, but only until the broker has delivered its retained messages. */
  const ifPublished = async (topic: string, until: number): Promise<Message> => {
    const settledMs = (): number => (last.size === 0 ? performance.now() : newTopicMs) + SETTLE_MS;
    while (!last.has(topic) && performance.now() < Math.min(until, settledMs()))
      await firstOf(topic, Math.min(until, settledMs())).catch(() => undefined);
    return firstOf(topic, 0);
  };

  return {
    async poll() {
      if (client?.connected !== true) await open();
      // All topics share one deadline.
      const until = performance.now() + timeoutMs;
      return async ({ topic, path, ...words }, { aged, isCondition }) => {
        const { text, atMs } = await (words.optional === true ? ifPublished : firstOf)(topic, until);
        // Skip the age check for conditions and for empty messages (topic deletions), which are published only once.
        if (isCondition === true || text === '') return numberInText(text, path, words, name, topic);
        const ageMs = Math.max(0, clock() - atMs);
        const ageS = Math.round(ageMs / 1_000);
        aged?.(ageMs);
        if (ageS > template.staleAfterS)
          throw unusableResponse(
            name,
            `the last message on ${topic} is ${ageS} s old`,
            'The broker is reachable; check that the device is online.',
          );
        return numberInText(text, path, words, name, topic);
      };
    },
    async close() {
      drop();
    },
  };
}

const hostOf = (url: string): string => new URL(url).host;

function topicsOf({ name, values }: TemplateOf<'mqtt'>): ReadonlySet<string> {
  const topics = new Set(values.flatMap(({ from }) => termsOf(from).map(({ topic }) => topic)));
  for (const topic of topics)
    if (/[+#]/.test(topic))
      throw new HelioError(
        'HELIO-6103',
        `${name}: the topic ${topic} contains a wildcard.`,
        'Use a single topic, without + or #.',
      );
  return topics;
}
