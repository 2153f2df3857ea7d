import { HelioError } from '../../util/errors.ts';
import { lazyPackage } from '../../util/lazy-package.ts';
import { escaped } from '../../util/terminal-text.ts';
import { describeCode, describeRecord } from './describe-record.ts';
import type { ServeLine } from './records.ts';

const loadPino = lazyPackage<typeof import('pino')>('pino');

/** Logs the output of `serve` to stderr as JSON. Invitations and codes are omitted, because they grant access. */
export function jsonLog(): (line: ServeLine, run?: string) => void {
  const { levels, pino } = loadPino();
  const known = [...Object.keys(levels.values), 'silent'];
  const level = process.env.HELIOTROPE_LOG_LEVEL?.trim().toLowerCase() || 'info';
  if (!known.includes(level))
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_LOG_LEVEL is "${process.env.HELIOTROPE_LOG_LEVEL}".`,
      `Set it to one of ${known.join(', ')}, or unset it.`,
    );
  const stderr = pino.destination({ fd: 2, sync: true });
  const root = pino(
    { name: 'heliotrope', level, redact: ['invitation', '*.invitation'] },
    { write: (line) => void stderr.write(escaped(line)) },
  );
  return (line, run) => {
    const log = run === undefined ? root : root.child({ run });
    switch (line.kind) {
      case 'serving': {
        const { invitation: _, code: __, dashboard: ___, kind, notices, ...rest } = line;
        log.info({ event: kind, ...rest }, `serving ${rest.folder} on port ${rest.port}`);
        for (const notice of notices) log.info({ event: 'notice' }, notice);
        return;
      }
      case 'awaits-model': {
        const { invitation: _, dashboard: __, kind, ...rest } = line;
        return log.info({ event: kind, ...rest }, `${rest.folder} is waiting for its first island to upload the model`);
      }
      case 'record': {
        const { kind, ...rest } = line.record;
        const sentence = describeRecord(line.record);
        if (kind === 'progress' || kind === 'merge') log.debug({ event: kind, ...rest }, sentence ?? kind);
        else if (kind === 'offence' || kind === 'rollback' || kind === 'suspension')
          log.warn({ event: kind, ...rest }, sentence);
        else log.info({ event: kind, ...rest }, sentence);
        return;
      }
      case 'join-request':
        return log.info({ event: 'join-request', ...line }, `${line.island} asks to join`);
      case 'notice':
        return log.warn({ event: 'notice' }, line.sentence);
      case 'fault':
        return log.error({ event: 'fault', place: line.place }, line.what);
      case 'code': {
        const { kind, ...rest } = line;
        return log[line.outcome === 'right' ? 'info' : 'warn']({ event: kind, ...rest }, describeCode(line));
      }
      case 'result':
        return log.info(
          { event: 'result', status: line.summary.status, reason: line.summary.reason },
          'the run has ended',
        );
      case 'error':
        return log.error({ event: 'error', code: line.code }, `${line.what} ${line.remedy}`);
    }
  };
}
