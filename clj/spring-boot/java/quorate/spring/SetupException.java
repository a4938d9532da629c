package quorate.spring;

/** A mistake in the properties or annotations, with its remedy. */
final class SetupException extends IllegalStateException {
    private static final long serialVersionUID = 1;

    final String problem;
    final String remedy;

    SetupException(String problem, String remedy) {
        super(problem + " " + remedy);
        this.problem = problem;
        this.remedy = remedy;
    }
}
