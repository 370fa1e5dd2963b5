package commitsend;

/** Detects optional dependencies. */
final class Classpath {
  private Classpath() {}

  static boolean has(String className) {
    try {
      Class.forName(className, false, Classpath.class.getClassLoader());
      return true;
    } catch (ClassNotFoundException e) {
      return false;
    }
  }

  static void require(String className, String artifact) {
    if (!has(className)) {
      throw new IllegalStateException(
          className + " is not on the class path. Hint: add the dependency " + artifact);
    }
  }
}
