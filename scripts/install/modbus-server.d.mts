export function findModbusPython(): string | undefined;
