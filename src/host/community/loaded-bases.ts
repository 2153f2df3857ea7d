import type { JobRecord } from './job-record.ts';
import type { PlacerMemory } from './placer-memory.ts';

const MAX_BASES = 100;

const baseOf = ({ plan }: JobRecord): string => `${plan!.base} ${plan!.parameters}`;

/** The providers that have loaded each base model, for the `MAX_BASES` latest. */
export class LoadedBases {
  readonly #bases = new Map<string, Set<string>>();

  providersOf(job: JobRecord): ReadonlySet<string> {
    return this.#bases.get(baseOf(job)) ?? new Set();
  }

  add(job: JobRecord, provider: string): void {
    const base = baseOf(job);
    const providers = this.#bases.get(base) ?? new Set<string>();
    this.#bases.delete(base);
    this.#bases.set(base, providers.add(provider));
    if (this.#bases.size > MAX_BASES) this.#bases.delete(this.#bases.keys().next().value!);
  }

  save(): PlacerMemory['bases'] {
    return [...this.#bases].map(([base, providers]): [string, string[]] => [base, [...providers]]);
  }

  restore(saved: PlacerMemory['bases']): void {
    for (const [base, providers] of saved) this.#bases.set(base, new Set(providers));
  }
}
