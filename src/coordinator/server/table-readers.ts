import type { DataOffer } from '../../protocol/delivery.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/** Keeps older islands, which lack the `tables` capability, from parsing tabular data differently than the host. */

/** The parts of a table's layout (docs/reference/protocol-extensions.md) that islands of the first release do not know. */
interface Layout {
  readonly version?: number;
  readonly format?: { readonly decimal?: string; readonly hostDecimal?: string; readonly dateOrder?: string };
  readonly features: readonly { readonly date?: true; readonly unit?: string; readonly indicates?: string }[];
  readonly targets: Layout['features'];
}

interface Run {
  readonly job: Job;
  /** The run's preprocessing (table layout), as JSON. */
  readonly preparation: string;
}

/** The layout of a run that began with the current table reader. */
function currentLayout({ job, preparation }: Run): Layout | undefined {
  if (!('table' in job.data)) return undefined;
  const { layout } = JSON.parse(preparation) as { readonly layout?: Layout };
  return layout?.version === undefined ? undefined : layout;
}

/**
 * Islands that are sent their rows as numbers need no reader. Browsers and Python islands never read tables.
 *
 * @throws HelioError HELIO-4006 if the island might read a table, and cannot apply the run's layout
 */
export function requireTableReader(
  run: Run,
  hello: { readonly host: string; readonly software: string; readonly capabilities: readonly string[] },
): void {
  if (
    hello.capabilities.includes('tables') ||
    hello.host !== 'process' ||
    hello.software.startsWith('heliotrope-python')
  )
    return;
  const layout = currentLayout(run);
  if (layout === undefined) return;
  const columns = [...layout.features, ...layout.targets];
  // An older island reading its own file would silently misparse these formats. It rejects the other new ones itself.
  const isMisread =
    (layout.format?.decimal ?? layout.format?.dateOrder) !== undefined || columns.some(({ date }) => date);
  const isRefused = columns.some(({ unit, indicates }) => unit !== undefined || indicates !== undefined);
  const readsFiles = run.job.data.private || hello.capabilities.includes('files');
  const misreadsCommas = run.job.data.private && layout.format?.hostDecimal === ',';
  if (isMisread || misreadsCommas || (isRefused && readsFiles))
    throw new HelioError(
      'HELIO-4006',
      "The run's table has missing values, dates or number formats that this island's version of Heliotrope cannot read.",
      'Install the version that the host has.',
    );
}

/** An older island is sent its rows, instead of downloading and reading the run's table itself. */
export function offerForReader(offer: DataOffer, run: Run, capabilities: readonly string[]): DataOffer {
  if (offer.kind !== 'delivered' || offer.files === undefined || capabilities.includes('tables')) return offer;
  const { files: _, ...delivered } = offer;
  return currentLayout(run) === undefined ? offer : delivered;
}
