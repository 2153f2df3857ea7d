export function missingDesktopPrograms(): string[];
