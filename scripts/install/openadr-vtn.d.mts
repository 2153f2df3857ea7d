export function findVtn(): string | undefined;
export function findVtnPostgres(): string | undefined;
